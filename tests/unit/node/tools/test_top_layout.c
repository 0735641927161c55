// SPDX-License-Identifier: Apache-2.0
// links: node/tools/top node/tools/text node/base
#include "node/tools/top/figure.h"
#include "node/tools/top/layout.h"
#include "node/tools/top/trouble.h"
#include "tests/unit/suite.h"
#include <locale.h>

// ---- fixture ----

static struct top_knowledge known;
static struct top_view view;
static struct buf text;
static json_t *nodes, *rows, *findings;

static void add_node(void)
{
    json_array_append_new(nodes,
                          json_pack("{s:o, s:b, s:{s:s, s:i, s:i}, s:{s:{s:f}}}", "name",
                                    json_sprintf("warren@host%zu", json_array_size(nodes) + 1), "running",
                                    true, "report", "warren_version", "0.8.0", "leaders", 4, "memory_used",
                                    15000000, "message_stats", "publish_details", "rate", 100.0));
}

static void add_queue(const char *name)
{
    json_array_append_new(rows, json_pack("{s:s, s:s, s:s, s:s, s:[s], s:[s], s:i}", "name", name, "vhost",
                                          "/", "state", "running", "leader", "warren@host2", "members",
                                          "warren@host2", "online", "warren@host2", "messages", 1234));
}

static void add_finding(const char *check, const char *node, const char *problem)
{
    json_array_append_new(findings,
                          json_pack("{s:s, s:s, s:s*, s:s, s:[s, s]}", "severity", "warning", "check", check,
                                    "node", node, "problem", problem, "steps", "mend it", "replace it"));
}

static void let_doctor_answer(void)
{
    json_decref(known.parts[PART_FINDINGS].question);
    known.parts[PART_FINDINGS].question =
        json_pack("{s:o}", "states", trouble_states(known.parts[PART_SUMMARY].value));
}

static void setup(void)
{
    ck_assert_ptr_nonnull(setlocale(LC_CTYPE, "C.UTF-8"));
    nodes = json_array();
    rows = json_array();
    findings = json_array();
    known = (struct top_knowledge){0};
    view = (struct top_view){.width = 80, .height = 24};
    text = (struct buf){0};
    known.parts[PART_SUMMARY].value = json_pack("{s:s, s:s, s:b, s:o}", "node", "warren@host1",
                                                "cluster_name", "shop", "has_majority", true, "nodes", nodes);
    known.parts[PART_QUEUES].value = json_pack("{s:o, s:i}", "rows", rows, "matching", 1);
    known.parts[PART_FINDINGS].value = json_pack("{s:o}", "findings", findings);
    for (int i = 0; i < 3; i++) {
        add_node();
    }
    let_doctor_answer();
}

static void teardown(void)
{
    for (size_t i = 0; i < TOP_PARTS; i++) {
        json_decref(known.parts[i].value);
        json_decref(known.parts[i].question);
        json_decref(known.parts[i].error);
    }
    view_deinit(&view);
    buf_deinit(&text);
}

// ---- helpers ----

// Frees the screen. Several spaces become one.
static const char *words_of(struct screen *s)
{
    struct buf printed = {0};
    screen_print(s, &printed);
    text.len = 0;
    for (size_t i = 0; i < printed.len; i++) {
        if (printed.ptr[i] != ' ' || i == 0 || printed.ptr[i - 1] != ' ') {
            buf_u8(&text, printed.ptr[i]);
        }
    }
    buf_u8(&text, '\0');
    buf_deinit(&printed);
    screen_deinit(s);
    return (const char *)text.ptr;
}

static bool shows(const char *wanted)
{
    struct screen s;
    layout_screen(&s, &known, &view);
    return strstr(words_of(&s), wanted) != NULL;
}

#define SEE(wanted) ck_assert_msg(shows(wanted), "no '%s' in:\n%s", wanted, (const char *)text.ptr)

static void press(uint32_t key)
{
    ck_assert(view_press(&view, &known, key));
}

static void assert_figure(struct figure figure, const char *expected)
{
    ck_assert_str_eq(figure.text, expected);
}

// ---- tests ----

START_TEST(figures_are_short_and_unknown_ones_are_dashes)
{
    assert_figure(figure_count(999999), "999,999");
    assert_figure(figure_count(1005), "1,005");
    assert_figure(figure_count(1250001), "1.3M");
    assert_figure(figure_count(999999999), "1.0G");
    assert_figure(figure_rate(0.4), "0.4");
    assert_figure(figure_rate(0), "0");
    assert_figure(figure_bytes(15e6), "15 MB");
    assert_figure(figure_duration(119), "119s");
    assert_figure(figure_duration(3 * 86400), "3d");
    assert_figure(figure_duration(FIGURE_UNKNOWN / 1000), "-");
    assert_figure(figure_bytes(figure_at(NULL, "absent")), "-");
}
END_TEST

START_TEST(a_cell_has_its_width_whatever_the_bytes)
{
    static const char *const pieces[] = {"a",    " ",    "語", "\u0301", "\u202e", "\x1b",
                                         "\xff", "\xe8", "\n", "\u200d", "😀",     "\xc2\x9b"};
    uint32_t random = 1;
    for (int round = 0; round < 3000; round++) {
        struct buf name = {0};
        for (int i = 0; i < round % 30; i++) {
            random = random * 1103515245 + 12345;
            buf_span_bytes(&name, span_str(pieces[(random >> 16) % (sizeof(pieces) / sizeof(pieces[0]))]));
        }
        struct screen s;
        screen_init(&s, 40);
        const uint32_t width = (uint32_t)round % 37;
        screen_put_cell(&s, STYLE_PLAIN, buf_span(&name), width, (enum screen_fit)(round / 7 % 3));
        ck_assert_uint_eq(s.column, width);
        screen_put_wrapped(&s, STYLE_PLAIN, buf_span(&name), 3);
        ck_assert_uint_le(s.line, 3);
        ck_assert_ptr_null(strpbrk(words_of(&s), "\x1b\xff\x9b"));
        buf_deinit(&name);
    }
}
END_TEST

START_TEST(a_healthy_cluster_says_so)
{
    add_queue("orders");
    SEE("3 of 3 nodes up in cluster shop seen from warren@host1\nOK All nodes are up, and doctor finds no "
        "problem.");
    SEE("warren@host2 up 0.8.0 4 15 MB");
    SEE("In 300/s");
    SEE("orders host2 1/1 1,234");
}
END_TEST

START_TEST(the_most_serious_trouble_comes_first)
{
    json_object_set_new(json_array_get(nodes, 0), "being_drained", json_true());
    json_object_set_new(json_array_get(nodes, 1), "slowness",
                        json_pack("{s:s}", "detail", "its disk takes 2 s"));
    json_object_del(json_array_get(nodes, 2), "report");
    SEE("host1\nCRITICAL warren@host3 does not answer");
    SEE("revived.\nWARNING warren@host2 is slow: its disk takes 2 s.");
    SEE("warren@host2 slow");
    SEE("warren@host3 no answer - - - - - -\n");
}
END_TEST

START_TEST(findings_are_not_repeated_and_do_not_outlast_the_states)
{
    json_object_set_new(json_array_get(nodes, 0), "being_drained", json_true());
    add_finding("maintenance", "warren@host1", "The same again.");
    add_finding("unbalanced", NULL, "Something else.");
    let_doctor_answer();
    SEE("Something else.");
    ck_assert(!shows("The same again."));
    press('d');
    SEE("The same again.\n fix: 1. mend it\n 2. replace it\n");
    json_object_del(json_array_get(nodes, 0), "being_drained");
    SEE("doctor is examining");
}
END_TEST

START_TEST(copies_from_all_leaders_are_added_up)
{
    for (size_t i = 0; i < 2; i++) {
        json_object_set_new(json_object_get(json_array_get(nodes, i), "report"), "copies",
                            json_pack("[{s:s, s:s, s:i, s:i, s:i}]", "to", "warren@host3", "queue", "orders",
                                      "queues", 2, "bytes_left", 50000000, "bytes_per_s", 1000000));
    }
    view.width = 120;
    SEE("COPYING warren@host3 is catching up: 100 MB left at 2.0 MB/s, about 51s (orders and 3 more).");
}
END_TEST

START_TEST(of_sixteen_nodes_those_in_trouble_are_shown)
{
    while (json_array_size(nodes) < 16) {
        add_node();
    }
    json_object_del(json_array_get(nodes, 15), "report");
    for (int i = 0; i < 20; i++) {
        add_finding("unconsumed", NULL, "A backlog.");
    }
    let_doctor_answer();
    add_queue("orders");
    SEE("UPTIME\nwarren@host16 no answer");
    SEE("and 9 more nodes, which are up");
    SEE("There are 16 more. Press d");
    SEE("\norders ");
}
END_TEST

START_TEST(a_vhost_is_narrowed_before_the_name_of_its_queue)
{
    add_queue("billing.invoices");
    json_object_set_new(json_array_get(rows, 0), "vhost", json_string("production-europe"));
    SEE("\nbilling.invoices pro..ope host2");
}
END_TEST

START_TEST(an_old_list_says_its_age)
{
    known.now_ms = 12000;
    known.parts[PART_QUEUES].error = json_string("no answer in time");
    SEE("as of 12s ago: no answer in time");
}
END_TEST

START_TEST(the_selection_stays_on_the_screen_and_opens_its_queue)
{
    for (int i = 0; i < 40; i++) {
        add_queue(figure_count(1000 + i).text);
    }
    for (int i = 0; i < 50; i++) {
        press(TOP_KEY_DOWN);
    }
    SEE("\n1,039 ");
    ck_assert(!shows("\n1,000 "));
    press(TOP_KEY_ENTER);
    SEE("Queue 1,039\nin vhost /: waiting");
    ck_assert_ptr_null(view_question(&view, PART_QUEUES));
}
END_TEST

START_TEST(the_filter_takes_whole_characters_and_every_letter)
{
    press('/');
    press('q');
    for (int i = 0; i < 100; i++) {
        press(0x8A9E);
    }
    ck_assert_uint_eq(strlen(view.filter), 1 + 84 * 3);
    press(TOP_KEY_BACKSPACE);
    ck_assert_uint_eq(strlen(view.filter), 1 + 83 * 3);
    press(TOP_KEY_ENTER);
    ck_assert(!view_press(&view, &known, 'q'));
}
END_TEST

START_TEST(every_page_fits_every_size)
{
    add_queue("注文注文注文注文注文注文注文注文注文注文注文注文注文注文");
    add_finding("unconsumed", NULL, "A long sentence about a backlog, which does not fit a narrow line.");
    press(TOP_KEY_ENTER);
    known.parts[PART_QUEUE].question = json_incref(view.queue);
    known.parts[PART_QUEUE].value = json_pack("{s:O}", "rows", rows);
    view.page = (enum top_page)_i;
    for (view.width = 1; view.width < 90; view.width += 4) {
        for (view.height = 1; view.height < 26; view.height += 3) {
            struct screen s;
            view.first_line = 100;
            layout_screen(&s, &known, &view);
            ck_assert_uint_eq(s.line, view.height);
            screen_deinit(&s);
        }
    }
}
END_TEST

START_TEST(costly_parts_are_asked_for_less_often_with_more_queues)
{
    ck_assert_uint_eq(view_period_ms(PART_SUMMARY, NULL, 10000, 1000), 1000);
    ck_assert_uint_eq(view_period_ms(PART_QUEUES, NULL, 10, 1000), 1000);
    ck_assert_uint_eq(view_period_ms(PART_QUEUES, NULL, 10000, 1000), 5000);
    ck_assert_uint_eq(view_period_ms(PART_FINDINGS, NULL, 10000, 1000), 25000);
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("top_layout");
    tcase_set_timeout(t, 120);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, figures_are_short_and_unknown_ones_are_dashes);
    tcase_add_test(t, a_cell_has_its_width_whatever_the_bytes);
    tcase_add_test(t, a_healthy_cluster_says_so);
    tcase_add_test(t, the_most_serious_trouble_comes_first);
    tcase_add_test(t, findings_are_not_repeated_and_do_not_outlast_the_states);
    tcase_add_test(t, copies_from_all_leaders_are_added_up);
    tcase_add_test(t, of_sixteen_nodes_those_in_trouble_are_shown);
    tcase_add_test(t, a_vhost_is_narrowed_before_the_name_of_its_queue);
    tcase_add_test(t, an_old_list_says_its_age);
    tcase_add_test(t, the_selection_stays_on_the_screen_and_opens_its_queue);
    tcase_add_test(t, the_filter_takes_whole_characters_and_every_letter);
    tcase_add_loop_test(t, every_page_fits_every_size, PAGE_CLUSTER, PAGE_FINDINGS + 1);
    tcase_add_test(t, costly_parts_are_asked_for_less_often_with_more_queues);
    return suite_run("top_layout", t);
}
