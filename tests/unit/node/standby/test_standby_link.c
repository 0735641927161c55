// SPDX-License-Identifier: Apache-2.0
// links: world
// Failures and competing commands at each step of a promotion, and the link's choice of a node.
#include "tests/sim/node/standby_holdings.h"
#include "tests/unit/node/standby/sites_fixture.h"
#include "tests/unit/parts.h"

static const struct {
    const char *name, *arguments;
} KINDS[] = {
    {"quorum", "x-queue-type=quorum"},
    {"classic", "x-queue-type=classic"},
    {"stream", "x-queue-type=stream"},
};
enum { QUEUES = sizeof(KINDS) / sizeof(KINDS[0]) };

static void begin_with(uint32_t primary_nodes, uint32_t standby_nodes)
{
    sites_begin((struct sites_setup){.primary_nodes = primary_nodes, .standby_nodes = standby_nodes});
}

// The node at which the link ends, in the site of the given one.
static uint32_t link_node(uint32_t asked)
{
    return (uint32_t)(json_string_value(status_of(asked, "node"))[1] - '0');
}

static void await_answer(json_t **given)
{
    AWAIT(*given);
    json_decref(answer);
    answer = *given;
}

// ---- the steps of a planned promotion ----

static const char *const STEP_TEXTS[] = {"standby_left_out", "standby_freeze", "\"is_frozen\":true",
                                         "standby_hand_over"};
enum { STEPS = sizeof(STEP_TEXTS) / sizeof(STEP_TEXTS[0]) };

static void note_step(struct sim *s, void *is_reached, uint64_t node)
{
    (void)s;
    (void)node;
    *(bool *)is_reached = true;
}

// Returns while that step's packet is on its way.
static void await_step(int step)
{
    bool is_reached = false;
    world_watch_between_sites(fixture.world, span_str(STEP_TEXTS[step]), note_step, &is_reached);
    const uint64_t end_ms = now_ms() + 10000;
    while (!is_reached) {
        ck_assert_uint_lt(now_ms(), end_ms);
        wait_ms(1);
    }
}

static void promote_until(int step, json_t **outcome)
{
    world_command(fixture.world, STANDBY, world_request("promote_standby", NULL), keep_answer, outcome);
    await_step(step);
}

// A publisher for each type of queue. It connects again after a failure.
struct publishers {
    uint32_t node;
    struct plain_client *clients[QUEUES];
    json_int_t confirmed[QUEUES];
};

// Returns whether any message was confirmed within a second.
static bool publish_to_each(struct publishers *p)
{
    uint64_t tags[QUEUES];
    for (int i = 0; i < QUEUES; i++) {
        if (p->clients[i]->has_failed) {
            plain_close(p->clients[i]);
            plain_connect(p->clients[i], fixture.world, p->node, "/");
        }
        tags[i] = plain_publish(p->clients[i], KINDS[i].name, (struct plain_message){0});
    }
    wait_ms(1000);
    bool has_confirm = false;
    for (int i = 0; i < QUEUES; i++) {
        p->confirmed[i] += plain_is_confirmed(p->clients[i], tags[i]);
        has_confirm |= plain_is_confirmed(p->clients[i], tags[i]);
    }
    return has_confirm;
}

static struct publishers publishers_at(uint32_t node)
{
    struct publishers p = {.node = node};
    for (int i = 0; i < QUEUES; i++) {
        p.clients[i] = client_at(node);
        plain_declare(p.clients[i], KINDS[i].name, KINDS[i].arguments);
    }
    ck_assert(publish_to_each(&p));
    return p;
}

static void expect_handover(struct publishers *p)
{
    AWAIT(status_has(p->node, "state", "handed_over"));
    ck_assert(!publish_to_each(p));
    for (int i = 0; i < QUEUES; i++) {
        AWAIT(figure(STANDBY, KINDS[i].name, "messages") >= p->confirmed[i]);
        publish(client_at(STANDBY), KINDS[i].name, (struct plain_message){0}, 1);
    }
}

enum trouble { LINK_CUT, PRIMARY_NODE_CUT, PRIMARY_NODE_KILLED, OWNER_KILLED, TROUBLES };

START_TEST(a_failure_at_any_planned_step_loses_nothing_and_opens_one_site)
{
    enum { CUT_MS = 65000, DOWN_MS = 3000 };  // A cut outlasts the primary's patience.
    const enum trouble trouble = (enum trouble)(_i / STEPS % TROUBLES);
    const uint32_t nodes = _i < STEPS * TROUBLES ? 1 : 3;
    begin_with(nodes, nodes);
    follow();
    struct publishers p = publishers_at(link_node(PRIMARY));
    const uint32_t owner = link_node(STANDBY);
    json_t *outcome = NULL;
    promote_until(_i % STEPS, &outcome);
    if (trouble == LINK_CUT) {
        world_cut_sites(fixture.world, true);
    } else if (trouble == PRIMARY_NODE_CUT) {
        inject(nodes == 1 ? WORLD_PAUSE : WORLD_CUT_OFF, p.node, CUT_MS);
    } else {
        inject(WORLD_KILL, trouble == OWNER_KILLED ? owner : p.node, DOWN_MS);
    }
    const uint64_t over_ms = now_ms() + (trouble <= PRIMARY_NODE_CUT ? CUT_MS : DOWN_MS) + 5000;
    while (now_ms() < over_ms) {
        const bool is_promoted = status_has(STANDBY, "state", "promoted");
        ck_assert(!publish_to_each(&p) || !is_promoted);
    }
    world_cut_sites(fixture.world, false);
    await_answer(&outcome);
    AWAIT(TRY_RUN(STANDBY, "promote_standby"));
    expect_handover(&p);
    sites_end();
}
END_TEST

// A script would otherwise go on to overwrite the former primary, in the belief that nothing is missing.
START_TEST(a_planned_promotion_fails_if_a_forced_one_overtakes_it)
{
    const uint32_t nodes = _i < STEPS ? 1 : 3;
    begin_with(nodes, nodes);
    struct publishers p = publishers_at(PRIMARY);
    follow();
    json_t *outcome = NULL;
    promote_until(_i % STEPS, &outcome);
    RUN(STANDBY, "promote_standby", "--force");
    await_answer(&outcome);
    ck_assert_msg(!is_ok(answer) && strstr(last_answer(), "by force"), "%s", last_answer());
    expect_handover(&p);
    wait_ms(65000);
    ck_assert(!publish_to_each(&p));
    sites_end();
}
END_TEST

START_TEST(a_running_promotion_takes_no_late_consent)
{
    begin_with(1, 1);
    follow();
    json_t *outcome = NULL;
    promote_until(0, &outcome);
    ck_assert(!TRY_RUN(STANDBY, "promote_standby", "--accept-incomplete"));
    ck_assert_msg(strstr(last_answer(), "without --accept-incomplete is under way"), "%s", last_answer());
    await_answer(&outcome);
    ck_assert_msg(is_ok(answer), "%s", last_answer());
    sites_end();
}
END_TEST

// The node gets its message after the first count, and is silent during the second.
START_TEST(transient_messages_on_a_silent_node_are_not_taken_for_none)
{
    begin_with(3, 1);
    follow();
    const uint32_t silent = link_node(PRIMARY) % 3 + 1;
    struct plain_client *c = client_at(silent);
    plain_declare(c, "q", KINDS[1].arguments);
    await_rounds();
    // The message must be confirmed while the freeze is still on its way.
    world_set_site_link(
        fixture.world,
        (struct world_link){.bits_per_s = 1000000000, .delay_ns = 100 * SIM_MS, .queue_ns = 100 * SIM_MS});
    json_t *outcome = NULL;
    promote_until(1, &outcome);
    publish(c, "q", (struct plain_message){.is_transient = true}, 1);
    await_step(0);
    inject(WORLD_PAUSE, silent, 30000);
    await_answer(&outcome);
    ck_assert_msg(!is_ok(answer) && strstr(last_answer(), "transient"), "%s", last_answer());
    AWAIT(TRY_RUN(STANDBY, "promote_standby", "--dry-run") && strstr(last_answer(), "at least 0 transient"));
    sites_end();
}
END_TEST

// The deletion comes later in each pass, from the greeting through the first copy to the end of a promotion.
START_TEST(either_vhost_can_be_deleted_at_any_moment)
{
    begin_with(_i & 2 ? 3 : 1, _i & 2 ? 3 : 1);
    bool is_promoted = false;
    for (uint64_t after_ms = 0; !is_promoted; after_ms += _i & 2 ? 97 : 23) {
        ck_assert_uint_lt(after_ms, 10000);
        publishers_at(PRIMARY);
        start_standby_of("/", "guest");
        json_t *outcome = NULL;
        world_command(fixture.world, STANDBY, world_request("promote_standby", "--accept-incomplete", NULL),
                      keep_answer, &outcome);
        wait_ms(after_ms);
        is_promoted = outcome && is_ok(outcome);
        RUN(_i & 1 ? PRIMARY : STANDBY, "delete_vhost", "/");
        wait_ms(500);
        RUN(_i & 1 ? STANDBY : PRIMARY, "delete_vhost", "/");
        await_answer(&outcome);
        while (clients_count > 0) {
            plain_close(&clients[--clients_count]);
        }
        RUN(PRIMARY, "add_vhost", "/");
        RUN(PRIMARY, "set_permissions", "guest", ".*", ".*", ".*");
    }
    wait_ms(140000);
    struct standby_holdings left = {0};
    for (uint32_t node = 1; node <= world_nodes_count(fixture.world); node++) {
        world_add_standby_holdings(fixture.world, node, &left);
    }
    ck_assert_uint_eq(left.entries, 0);
    sites_end();
}
END_TEST

// ---- forced promotions ----

// The command's node freezes between its check and its write, and meanwhile a round gives up a copy.
static void ask_across_a_replacement(uint32_t nth_node, json_t *request)
{
    enum { CLUSTER_PORT = 25672 };
    begin_with(1, 3);
    fill("q", KINDS[0].arguments, 5);
    follow();
    json_t *outcome = NULL;
    world_pause_before_sending(fixture.world, (enum world_port)CLUSTER_PORT, span_str("amqp://guest"),
                               9 * SIM_S);
    world_command(fixture.world, STANDBY + nth_node, request, keep_answer, &outcome);
    world_set_site_link(fixture.world, (struct world_link){200000, 50 * SIM_MS, 20 * SIM_MS, 0});
    RUN(PRIMARY, "delete_queue", "q");
    publish(fill("q", KINDS[0].arguments, 0), "q", (struct plain_message){.bytes = 100000}, 8);
    await_answer(&outcome);
}

START_TEST(a_standby_that_becomes_incomplete_under_the_command_needs_consent)
{
    ask_across_a_replacement((uint32_t)_i, world_request("promote_standby", "--force", NULL));
    ck_assert_msg(!is_ok(answer) && strstr(last_answer(), "--accept-incomplete"), "%s", last_answer());
    sites_end();
}
END_TEST

START_TEST(other_commands_succeed_although_the_link_writes_meanwhile)
{
    ask_across_a_replacement(1, _i ? world_request("recopy_standby", NULL)
                                   : world_request("start_standby", "--uri=amqp://guest:guest@n1/%2F", NULL));
    ck_assert_msg(is_ok(answer), "%s", last_answer());
    sites_end();
}
END_TEST

START_TEST(a_stop_that_is_overtaken_looks_again)
{
    begin_with(3, 1);
    follow();
    json_t *outcomes[2] = {0};
    for (uint32_t i = 0; i < 2; i++) {
        world_command(fixture.world, PRIMARY, world_request("stop_standby", NULL), keep_answer, &outcomes[i]);
    }
    int stops = 0;
    for (int i = 0; i < 2; i++) {
        await_answer(&outcomes[i]);
        stops += is_ok(answer);
        ck_assert_msg(is_ok(answer) || strstr(last_answer(), "has no standby"), "%s", last_answer());
    }
    ck_assert_int_eq(stops, 1);
    sites_end();
}
END_TEST

START_TEST(a_repeated_promotion_accepts_no_option_that_it_cannot_honour)
{
    begin_with(1, 1);
    follow();
    for (int i = 0; i < 2; i++) {
        RUN(STANDBY, "promote_standby", "--force", "--skip-offsets=5");
    }
    ck_assert(!TRY_RUN(STANDBY, "promote_standby", "--force", "--skip-offsets=6"));
    ck_assert(!TRY_RUN(STANDBY, "promote_standby"));
    RUN(STANDBY, "promote_standby", "--dry-run");
    sites_end();
}
END_TEST

START_TEST(a_promoted_vhost_shows_why_its_former_primary_stays_open)
{
    begin_with(1, 1);
    follow();
    RUN(PRIMARY, "change_password", "guest", "other");
    RUN(STANDBY, "promote_standby", "--force");
    AWAIT(status_has(STANDBY, "last_error", "ACCESS_REFUSED"));

    RUN(STANDBY, "start_standby", "--vhost=third", "--uri=amqp://guest:guest@n2/%2F");
    AWAIT(status_has(STANDBY, "role", "primary"));
    ck_assert(status_has(STANDBY, "last_error", "may still be open"));
    RUN(PRIMARY, "change_password", "guest", "guest");
    AWAIT(status_has(PRIMARY, "state", "handed_over"));
    AWAIT(!status_has(STANDBY, "last_error", "may still be open"));
    sites_end();
}
END_TEST

// ---- the connection ----

START_TEST(a_forced_promotion_calls_another_node_than_the_stalled_one)
{
    begin_with(3, 1);
    for (int i = 0; i <= _i; i++) {
        follow();  // Each makes a new connection.
    }
    const uint32_t stalled = link_node(PRIMARY), other = stalled % 3 + 1;
    inject(WORLD_PAUSE, stalled, 600000);
    wait_ms(6000);
    RUN(STANDBY, "promote_standby", "--force");
    wait_ms(2000);
    ck_assert_msg(status_has(other, "state", "handed_over"), "%s", last_answer());
    sites_end();
}
END_TEST

START_TEST(a_link_leaves_a_node_without_a_majority_and_stays_with_a_sound_one)
{
    begin_with(3, 1);
    follow();
    const uint32_t lonely = link_node(PRIMARY), other = lonely % 3 + 1;
    ck_assert(world_inject(fixture.world, WORLD_BROKEN_LINK, lonely, other, 600 * SIM_S));
    ck_assert(world_inject(fixture.world, WORLD_BROKEN_LINK, lonely, other % 3 + 1, 600 * SIM_S));
    AWAIT(status_has(STANDBY, "state", "down"));
    for (int i = 0; i < 10; i++) {
        wait_ms(3000);
        ck_assert_msg(status_has(STANDBY, "state", "following"), "%s", last_answer());
        start_standby_of("/", "guest");
    }
    sites_end();
}
END_TEST

START_TEST(a_stopped_node_does_not_hide_a_wrong_password)
{
    begin_with(3, 1);
    inject(WORLD_KILL, 3, 600000);
    start_standby_of("/", "wrong");
    AWAIT(status_has(STANDBY, "state", "down"));
    for (int i = 0; i < 60; i++) {
        ck_assert_msg(status_has(STANDBY, "last_error", "ACCESS_REFUSED"), "%s", last_answer());
        wait_ms(1000);
    }
    sites_end();
}
END_TEST

static void count_greeting(struct sim *s, void *count, uint64_t node)
{
    (void)s;
    (void)node;
    ++*(int *)count;
}

START_TEST(a_diverged_standby_calls_seldom_but_obeys_at_once)
{
    begin_with(1, 1);
    follow();
    RUN(PRIMARY, "stop_standby");
    AWAIT(status_has(STANDBY, "state", "diverged"));
    int greetings = 0;
    for (int i = 0; i < 60; i++) {
        world_watch_between_sites(fixture.world, span_str("standby_hello"), count_greeting, &greetings);
        wait_ms(1000);
    }
    ck_assert_int_gt(greetings, 0);
    ck_assert_int_le(greetings, 6);
    RUN(STANDBY, "recopy_standby");
    wait_ms(3000);
    ck_assert_msg(status_has(STANDBY, "state", "following"), "%s", last_answer());
    sites_end();
}
END_TEST

START_TEST(a_message_that_takes_minutes_to_cross_is_sent_once)
{
    enum { BODY_BYTES = 12000000 };
    begin_with(1, 1);
    struct plain_client *c = fill("q", KINDS[_i].arguments, 0);
    follow();
    world_set_site_link(fixture.world, (struct world_link){800000, 50 * SIM_MS, 20 * SIM_MS, 0});
    publish(c, "q", (struct plain_message){.bytes = BODY_BYTES}, 1);
    wait_ms(120000);
    await_rounds();
    ck_assert_int_eq(figure(STANDBY, "q", "messages"), 1);
    ck_assert_uint_lt(bytes_sent(), BODY_BYTES + BODY_BYTES / 10);
    sites_end();
}
END_TEST

int main(void)
{
    Suite *suite = suite_create("the link of a standby");
    TCase *quick = add_part(suite, "quick", 600), *rest = add_long_part(suite, "rest", 600);
    add_sweep(quick, rest, a_failure_at_any_planned_step_loses_nothing_and_opens_one_site,
              2 * TROUBLES * STEPS, 3);
    tcase_add_loop_test(quick, a_planned_promotion_fails_if_a_forced_one_overtakes_it, 0, 2 * STEPS);
    add_sweep(quick, rest, either_vhost_can_be_deleted_at_any_moment, 4, 4);
    tcase_add_loop_test(quick, a_standby_that_becomes_incomplete_under_the_command_needs_consent, 0, 3);
    tcase_add_loop_test(quick, other_commands_succeed_although_the_link_writes_meanwhile, 0, 2);
    tcase_add_test(quick, a_repeated_promotion_accepts_no_option_that_it_cannot_honour);
    tcase_add_test(quick, a_promoted_vhost_shows_why_its_former_primary_stays_open);
    tcase_add_loop_test(quick, a_forced_promotion_calls_another_node_than_the_stalled_one, 0, 5);
    tcase_add_test(quick, a_link_leaves_a_node_without_a_majority_and_stays_with_a_sound_one);
    tcase_add_test(quick, a_stopped_node_does_not_hide_a_wrong_password);
    tcase_add_loop_test(quick, a_message_that_takes_minutes_to_cross_is_sent_once, 0, QUEUES);
    tcase_add_test(quick, a_running_promotion_takes_no_late_consent);
    tcase_add_test(quick, transient_messages_on_a_silent_node_are_not_taken_for_none);
    tcase_add_test(quick, a_stop_that_is_overtaken_looks_again);
    tcase_add_test(quick, a_diverged_standby_calls_seldom_but_obeys_at_once);
    return run_parts(suite);
}
