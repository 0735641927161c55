// SPDX-License-Identifier: Apache-2.0
// links: world
// The simulator's world of whole nodes does what tests/sim/node/world.h says. Its seeds rely on that.
#include "tests/unit/node/world_fixture.h"

// ---- helpers ----

static void set_up(void)
{
    start_nodes(1);
}

struct client {
    struct world_socket *socket;
    size_t received;
    bool has_ended;
    enum world_socket_end how;
};

static void on_received(void *ctx, struct span bytes)
{
    ((struct client *)ctx)->received += bytes.len;
}

static void on_ended(void *ctx, enum world_socket_end how)
{
    struct client *c = ctx;
    c->has_ended = true;
    c->how = how;
}

static void greet(struct client *c, uint32_t node)
{
    static const struct world_socket_handler handler = {.received = on_received, .ended = on_ended};
    *c = (struct client){.socket = world_connect(world, node, WORLD_AMQP, &handler, c)};
    world_socket_send(c->socket, span_of("AMQP\0\0\x09\x01", 8));
    wait_ms(10);
}

static int count_metadata_voters(void)
{
    enum { MEMBERSHIP_COLUMN = 2 };
    json_t *answer = NULL;
    world_command(world, 1, world_request("metadata_store_status", NULL), keep_answer, &answer);
    while (!answer) {
        wait_ms(1);
    }
    const json_t *rows = json_object_get(answer, "rows");
    int voters = 0;
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const json_t *membership = json_array_get(json_array_get(rows, i), MEMBERSHIP_COLUMN);
        voters += strcmp(json_string_value(membership), "voter") == 0;
    }
    json_decref(answer);
    return voters;
}

// ---- tests ----

START_TEST(a_client_that_does_not_read_gets_its_bytes_later)
{
    struct client c;
    ck_assert(world_inject(world, WORLD_PAUSE, 1, 0, 100 * SIM_MS));
    greet(&c, 1);
    ck_assert_uint_eq(c.received, 0);
    world_socket_set_reading(c.socket, false);
    wait_ms(200);
    ck_assert_uint_eq(c.received, 0);
    world_socket_set_reading(c.socket, true);
    wait_ms(1);
    ck_assert_uint_gt(c.received, 100);
    world_socket_close(c.socket);
}
END_TEST

START_TEST(a_killed_node_closes_its_sockets_and_refuses_new_ones)
{
    struct client before, after;
    greet(&before, 2);
    ck_assert(world_inject(world, WORLD_KILL, 2, 0, SIM_S));
    greet(&after, 2);
    ck_assert(before.has_ended && before.how == WORLD_END_OF_INPUT);
    ck_assert(after.has_ended && after.how == WORLD_REFUSED);
    ck_assert_int_eq(ask(2, world_request("ping", NULL), "exit"), -1);
}
END_TEST

START_TEST(a_power_cut_is_silent_until_the_client_sends_to_the_new_machine)
{
    struct client c;
    greet(&c, 2);
    ck_assert(world_inject(world, WORLD_POWER_CUT, 2, 0, SIM_S));
    wait_ms(3000);
    ck_assert(!c.has_ended);
    world_socket_send(c.socket, span_str("x"));
    wait_ms(10);
    ck_assert(c.has_ended && c.how == WORLD_RESET);
}
END_TEST

START_TEST(metadata_outlives_all_nodes)
{
    const enum world_fault faults[] = {WORLD_KILL, WORLD_POWER_CUT, WORLD_RESTART};
    ck_assert_int_eq(ask(1, world_request("add_vhost", "second", NULL), "exit"), 0);
    for (uint32_t node = 1; node <= 3; node++) {
        ck_assert(world_inject(world, faults[_i], node, 0, SIM_S));
    }
    wait_ms(10000);
    ck_assert_uint_eq(world_node_starts(world, 3), 2);
    ck_assert_int_eq(ask(3, world_request("list_vhosts", NULL), "total_count"), 2);
}
END_TEST

START_TEST(a_node_that_is_cut_off_changes_nothing_until_the_cut_heals)
{
    while (count_metadata_voters() < 3) {  // A node takes clients a moment before it is a voter.
        wait_ms(10);
    }
    ck_assert(world_inject(world, WORLD_CUT_OFF, 3, 0, 20 * SIM_S));
    ck_assert_int_ne(ask(3, world_request("add_vhost", "a", "--timeout=5", NULL), "exit"), 0);
    ck_assert_int_eq(ask(1, world_request("add_vhost", "b", NULL), "exit"), 0);
    wait_ms(25000);
    ck_assert_int_eq(ask(3, world_request("add_vhost", "c", NULL), "exit"), 0);
}
END_TEST

START_TEST(an_alarm_is_raised_and_cleared)
{
    ck_assert(world_inject(world, _i == 0 ? WORLD_MEMORY_ALARM : WORLD_DISK_ALARM, 2, 0, 3 * SIM_S));
    wait_ms(2000);
    ck_assert_int_ne(ask(1, world_request("check_alarms", NULL), "exit"), 0);
    wait_ms(3000);
    ck_assert_int_eq(ask(1, world_request("check_alarms", NULL), "exit"), 0);
}
END_TEST

START_TEST(a_node_that_ends_by_itself_is_a_violation)
{
    world_command(world, 1, world_request("stop", NULL), NULL, NULL);
    struct sim *s = world_sim(world);
    sim_run_until(s, s->now + 10 * SIM_S);
    ck_assert(s->is_violated);
    ck_assert_ptr_nonnull(strstr(s->violation, "node 1 ends by itself"));
    s->is_violated = false;
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("world");
    tcase_add_checked_fixture(tests, set_up, end_nodes);
    tcase_set_timeout(tests, 60);
    tcase_add_test(tests, a_client_that_does_not_read_gets_its_bytes_later);
    tcase_add_test(tests, a_killed_node_closes_its_sockets_and_refuses_new_ones);
    tcase_add_test(tests, a_power_cut_is_silent_until_the_client_sends_to_the_new_machine);
    tcase_add_loop_test(tests, metadata_outlives_all_nodes, 0, 3);
    tcase_add_test(tests, a_node_that_is_cut_off_changes_nothing_until_the_cut_heals);
    tcase_add_loop_test(tests, an_alarm_is_raised_and_cleared, 0, 2);
    tcase_add_test(tests, a_node_that_ends_by_itself_is_a_violation);
    return suite_run("world", tests);
}
