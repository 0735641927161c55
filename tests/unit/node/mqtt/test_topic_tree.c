// SPDX-License-Identifier: Apache-2.0
// The tree of MQTT topics and filters, compared with matching each one by itself.
// links: node/protocol/mqtt node/base
#include "node/base/map.h"
#include "node/base/steps.h"
#include "node/protocol/mqtt/topic_tree.h"
#include "proto/mqtt/topic.h"
#include "tests/unit/suite.h"
#include <stdio.h>

enum { PATHS = 400 };

struct path {
    char text[64];
    struct topic_node *node;  // NULL unless it is in the tree.
    unsigned found;
};

// ---- helpers ----

static void random_path(uint64_t *seed, bool is_filter, char *to)
{
    static const char *const LEVELS[] = {"a", "b", "", "$s", "a.b", "ab", "%", "!", "+", "+", "#"};
    do {
        size_t len = 0;
        for (uint64_t left = hash_u64(++*seed) % 4 + 1; left > 0; left--) {
            const char *level = LEVELS[hash_u64(++*seed) % (is_filter ? 11 : 8)];
            left = level[0] == '#' ? 1 : left;
            len += (size_t)snprintf(to + len, 8, "%s%s", level, left > 1 ? "/" : "");
        }
    } while (to[0] == '\0');
}

// Takes the path out of the tree, or puts a new one in.
static void change(struct topic_tree *t, struct path *p, uint64_t *seed, bool is_filter)
{
    if (p->node) {
        ck_assert_ptr_eq(topic_tree_get(t, span_str(p->text)), p);
        topic_tree_remove(t, p->node);
        ck_assert_ptr_null(topic_tree_get(t, span_str(p->text)));
        p->node = NULL;
        return;
    }
    random_path(seed, is_filter, p->text);
    if (!topic_tree_get(t, span_str(p->text))) {
        p->node = topic_tree_add(t, span_str(p->text));
        p->node->value = p;
    }
}

static void expect_empty_without(struct topic_tree *t, struct path *paths, size_t count)
{
    for (struct path *p = paths; p < paths + count; p++) {
        if (p->node) {
            topic_tree_remove(t, p->node);
        }
    }
    ck_assert_ptr_null(t->first_levels);
    ck_assert_uint_eq(t->bytes, 0);
}

static void count_value(void *ctx, void *value)
{
    (void)ctx;
    ((struct path *)value)->found++;
}

static bool take_while_left(void *ctx, const struct topic_node *node)
{
    unsigned *left = ctx;
    if (*left == 0) {
        return false;
    }
    --*left;
    count_value(NULL, node->value);
    return true;
}

static void scan_in_pieces(const struct topic_tree *t, const char *filter, unsigned count, uint32_t steps)
{
    struct buf after = {0};
    for (bool has_more = true; has_more;) {
        unsigned left = count;
        struct topic_scan scan = {span_str(filter), buf_span(&after), steps, take_while_left, .ctx = &left};
        has_more = topic_tree_scan(t, &scan);
        if (scan.last) {
            topic_node_path(scan.last, &after);
        }
    }
    buf_deinit(&after);
}

// ---- tests ----

START_TEST(filters_overlap_if_a_topic_matches_both)
{
    static const struct {
        const char *a, *b;
        bool do_overlap;
    } CASES[] = {{"a/b", "a/b", true},  {"a/+", "+/b", true},  {"a/#", "a", true},
                 {"#", "/", true},      {"a/+", "a/", true},   {"a/+", "a", false},
                 {"a/#", "b/#", false}, {"+/b", "+/c", false}, {"a/+/#", "a", false}};
    for (size_t i = 0; i < sizeof(CASES) / sizeof(CASES[0]); i++) {
        ck_assert(mqtt_filters_overlap(span_str(CASES[i].a), span_str(CASES[i].b)) == CASES[i].do_overlap);
        ck_assert(mqtt_filters_overlap(span_str(CASES[i].b), span_str(CASES[i].a)) == CASES[i].do_overlap);
    }
}
END_TEST

START_TEST(a_topic_finds_each_matching_filter_once)
{
    static struct path filters[PATHS];
    struct topic_tree t = {0};
    for (uint64_t seed = 1, round = 0; round < 3000; round++) {
        change(&t, &filters[hash_u64(++seed) % PATHS], &seed, true);
        char topic[64];
        random_path(&seed, false, topic);
        topic_tree_match(&t, span_str(topic), count_value, NULL);
        for (struct path *p = filters; p < filters + PATHS; p->found = 0, p++) {
            if (p->found != (p->node && mqtt_filter_matches(span_str(p->text), span_str(topic)))) {
                ck_abort_msg("%s finds %s %u times", topic, p->text, p->found);
            }
        }
    }
    expect_empty_without(&t, filters, PATHS);
}
END_TEST

START_TEST(a_filter_finds_the_filters_that_overlap_with_it_or_says_that_it_has_stopped)
{
    static struct path filters[PATHS];
    struct topic_tree t = {0};
    for (uint64_t seed = 1, round = 0; round < 3000; round++) {
        change(&t, &filters[hash_u64(++seed) % PATHS], &seed, true);
        char filter[64];
        random_path(&seed, true, filter);
        const uint32_t steps = round % 2 ? UINT32_MAX : (uint32_t)(round % 20);
        const bool is_complete = topic_tree_overlap(&t, span_str(filter), steps, count_value, NULL);
        ck_assert(is_complete || steps != UINT32_MAX);
        for (struct path *p = filters; p < filters + PATHS; p->found = 0, p++) {
            const bool overlaps = p->node && mqtt_filters_overlap(span_str(p->text), span_str(filter));
            if (p->found > 0 ? !overlaps : overlaps && is_complete) {
                ck_abort_msg("%s finds %s %u times", filter, p->text, p->found);
            }
        }
    }
    expect_empty_without(&t, filters, PATHS);
}
END_TEST

START_TEST(a_filter_finds_each_matching_topic_once_wherever_the_scan_stops)
{
    static struct path topics[PATHS];
    struct topic_tree t = {0};
    for (uint64_t seed = 1, round = 0; round < 3000; round++) {
        change(&t, &topics[hash_u64(++seed) % PATHS], &seed, false);
        char filter[64] = "";
        if (round % 10 != 0) {
            random_path(&seed, true, filter);
        }
        scan_in_pieces(&t, filter, (unsigned)(round % 3 + 1), (uint32_t)(round % 7 + 2));
        for (struct path *p = topics; p < topics + PATHS; p->found = 0, p++) {
            if (p->found !=
                (p->node && (!filter[0] || mqtt_filter_matches(span_str(filter), span_str(p->text))))) {
                ck_abort_msg("%s finds %s %u times", filter, p->text, p->found);
            }
        }
    }
    expect_empty_without(&t, topics, PATHS);
}
END_TEST

// The paths come in order, which would make a list of a tree that is not balanced.
START_TEST(the_work_does_not_follow_what_does_not_match)
{
    enum { DEVICES = 20000 };
    static struct path paths[DEVICES];
    struct topic_tree t = {0};
    for (unsigned i = 0; i < DEVICES; i++) {
        snprintf(paths[i].text, sizeof(paths[i].text), "dev/%05u/state", i);
        paths[i].node = topic_tree_add(&t, span_str(paths[i].text));
        paths[i].node->value = &paths[i];
    }
    const uint64_t before = steps_taken;
    scan_in_pieces(&t, "dev/12345/#", 100, 100);
    topic_tree_match(&t, span_str("dev/12345/state"), count_value, NULL);
    ck_assert_uint_lt(steps_taken - before, 100);
    ck_assert_uint_eq(paths[12345].found, 2);
    expect_empty_without(&t, paths, DEVICES);
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("topic_tree");
    tcase_set_timeout(tests, 60);
    tcase_add_test(tests, filters_overlap_if_a_topic_matches_both);
    tcase_add_test(tests, a_topic_finds_each_matching_filter_once);
    tcase_add_test(tests, a_filter_finds_the_filters_that_overlap_with_it_or_says_that_it_has_stopped);
    tcase_add_test(tests, a_filter_finds_each_matching_topic_once_wherever_the_scan_stops);
    tcase_add_test(tests, the_work_does_not_follow_what_does_not_match);
    return suite_run("topic_tree", tests);
}
