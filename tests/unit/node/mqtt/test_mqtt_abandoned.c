// SPDX-License-Identifier: Apache-2.0
// links: world
// The queue of a shared subscription goes with its last member, whenever a node is killed.
#include "tests/unit/node/mqtt/mqtt_fixture.h"

#define FILTER "$share/g/jobs/+"

// A test kills the member's node after 0, 1, 2 ... half syncs, on one node and on three.
enum { SYNC_MS = 10, MOMENTS = 8, CASES = 2 * MOMENTS, JOIN_MOMENTS = 24 };
enum { SETTLE_MS = 150000, EXPIRY_S = 5 };
enum { SHORT_HOLD_MS = 9000 };  // A write to the metadata store outlasts this, and is answered afterwards.

static void on_rows(void *ctx, const json_t *answer)
{
    ck_assert(answer && json_integer_value(json_object_get(answer, "exit")) == 0);
    *(size_t *)ctx = json_array_size(json_object_get(answer, "rows"));
}

static size_t count_queues_at(uint32_t node)
{
    size_t rows = SIZE_MAX;
    world_command(fixture.world, node, world_request("list_queues", "name", NULL), on_rows, &rows);
    while (rows == SIZE_MAX) {
        wait_ms(10);
    }
    return rows;
}

static size_t count_queues(void)
{
    return count_queues_at(1);
}

static void begin(uint32_t nodes)
{
    fixture_begin(nodes, "warren.workers = 2");
    world_set_delays(fixture.world, SYNC_MS * SIM_MS, 200 * SIM_US);
}

static struct peer *open_member(const char *filter, bool is_lasting)
{
    struct peer *p =
        mqtt_open_subscriber((struct login){.node = 1, .id = "member", .is_lasting = is_lasting}, filter, 1);
    wait_ms(1000);
    ck_assert_uint_eq(count_queues(), 1);
    return p;
}

static void kill_at(int moment)
{
    wait_ms(1 + (uint64_t)moment * SYNC_MS / 2);
    inject(WORLD_KILL, 1, 1000);
    wait_ms(10000);
}

static void expect_no_queue(void)
{
    wait_ms(SETTLE_MS);
    ck_assert_uint_eq(count_queues(), 0);
    fixture_end();
}

// The client has had no answer, and so asks again.
static void unsubscribe_through_a_kill(struct peer *p, const char *filter, int moment)
{
    mqtt_add_unsubscribe(p, filter);
    mqtt_send(p);
    kill_at(moment);
    p = mqtt_open((struct login){.node = 1, .id = "member", .is_lasting = true});
    mqtt_add_unsubscribe(p, filter);
    ck_assert_uint_lt(mqtt_expect(p, MQTT_UNSUBACK), MQTT_FAILED);
}

START_TEST(a_kill_during_unsubscribe_leaves_no_queue)
{
    begin(_i < MOMENTS ? 1 : 3);
    unsubscribe_through_a_kill(open_member(FILTER, true), FILTER, _i % MOMENTS);
    expect_no_queue();
}
END_TEST

START_TEST(a_kill_leaves_no_queue_whose_name_is_too_short_for_its_filter)
{
    char filter[400];
    snprintf(filter, sizeof(filter), "$share/g/%0300d", 0);
    begin(1);
    unsubscribe_through_a_kill(open_member(filter, true), filter, _i);
    expect_no_queue();
}
END_TEST

START_TEST(a_kill_leaves_no_queue_that_a_resumed_session_has_declared_again)
{
    begin(1);
    peer_close(open_member(FILTER, true));
    wait_ms(1000);
    world_command(fixture.world, 1, world_request("delete_queue", "mqtt-shared-g/jobs/+", NULL), NULL, NULL);
    wait_ms(1000);
    ck_assert_uint_eq(count_queues(), 0);
    struct peer *p = mqtt_open((struct login){.node = 1, .id = "member", .is_lasting = true});
    wait_ms(SETTLE_MS);
    ck_assert_uint_eq(count_queues(), 1);
    unsubscribe_through_a_kill(p, FILTER, _i);
    expect_no_queue();
}
END_TEST

START_TEST(a_kill_at_the_end_of_a_clean_session_leaves_no_queue)
{
    begin(_i < MOMENTS ? 1 : 3);
    peer_close(open_member(FILTER, false));
    kill_at(_i % MOMENTS);
    expect_no_queue();
}
END_TEST

START_TEST(a_kill_at_the_expiry_of_a_session_leaves_no_queue)
{
    begin(_i < MOMENTS ? 1 : 3);
    struct peer *p = open_member(FILTER, true);
    struct buf rest = {0}, properties = {0};
    mqtt_properties_put_number(&properties, MQTT_SESSION_EXPIRY, EXPIRY_S);
    buf_u8(&rest, MQTT_SUCCESS);
    buf_str8(&rest, buf_span(&properties));
    buf_deinit(&properties);
    mqtt_add(p, MQTT_DISCONNECT << 4, &rest);
    mqtt_send(p);
    wait_ms(EXPIRY_S * UINT64_C(1000));
    kill_at(_i % MOMENTS);
    expect_no_queue();
}
END_TEST

START_TEST(a_kill_during_a_clean_start_leaves_no_queue)
{
    begin(_i < MOMENTS ? 1 : 3);
    peer_close(open_member(FILTER, true));
    wait_ms(1000);
    mqtt_send(mqtt_dial((struct login){.node = 1, .id = "member"}));
    kill_at(_i % MOMENTS);
    mqtt_open((struct login){.node = 1, .id = "member"});
    expect_no_queue();
}
END_TEST

static struct peer *begin_to_join(uint32_t nodes)
{
    begin(nodes);
    wait_ms(1000);  // Until all nodes vote, the others cannot go on without the first.
    struct peer *p = mqtt_open((struct login){.node = 1, .id = "member"});
    mqtt_add_subscribe(p, FILTER, 1);
    mqtt_send(p);
    return p;
}

// A queue that was declared and no more is like one that an operator has prepared, and so may stay.
START_TEST(a_kill_during_subscribe_leaves_no_queue_that_collects_messages)
{
    begin_to_join(_i < JOIN_MOMENTS ? 1 : 3);
    kill_at(_i % JOIN_MOMENTS);
    wait_ms(SETTLE_MS);
    ck_assert_uint_eq(mqtt_publish(mqtt_open((struct login){.node = 1}), "jobs/a", "m", false),
                      MQTT_NO_SUBSCRIBERS);
    fixture_end();
}
END_TEST

START_TEST(a_client_that_is_replaced_during_subscribe_leaves_no_queue)
{
    begin_to_join(1);
    wait_ms(1 + (uint64_t)_i * SYNC_MS / 2);
    mqtt_open((struct login){.node = 1, .id = "member"});
    expect_no_queue();
}
END_TEST

START_TEST(an_absent_member_keeps_its_messages_and_a_prepared_queue_stays)
{
    begin(3);
    peer_close(open_member(FILTER, true));
    amqp09_declare(peer_open(DIALECT_AMQP09, 0), "mqtt-shared-g/prepared", "quorum", 0);
    ck_assert_uint_eq(mqtt_publish(mqtt_open((struct login){.node = 2}), "jobs/a", "kept", false),
                      MQTT_SUCCESS);
    kill_at(0);
    wait_ms(SETTLE_MS);
    ck_assert_uint_eq(count_queues(), 2);
    const struct peer *p = mqtt_open((struct login){.node = 3, .id = "member", .is_lasting = true});
    wait_ms(1000);
    ck_assert_str_eq(mqtt_payloads(p), "kept ");
    fixture_end();
}
END_TEST

// The member's node is held up while an operator deletes the queue and restores it.
static void expect_a_newer_queue_to_stay(int test_case, uint32_t held_ms)
{
    wait_ms(1 + (uint64_t)(test_case % MOMENTS) * SYNC_MS / 2);
    inject(test_case < MOMENTS ? WORLD_PAUSE : WORLD_CUT_OFF, 1, held_ms);
    wait_ms(held_ms * 2 / 3);
    world_command(fixture.world, 2, world_request("delete_queue", "mqtt-shared-g/jobs/+", NULL), NULL, NULL);
    wait_ms(held_ms / 9);
    ck_assert_uint_eq(count_queues_at(2), 0);
    amqp09_declare(peer_open_at(2, DIALECT_AMQP09, 0), "mqtt-shared-g/jobs/+", "quorum", 0);
    wait_ms(SETTLE_MS);
    ck_assert_uint_eq(count_queues(), 1);
    fixture_end();
}

START_TEST(a_late_departure_leaves_a_newer_queue_of_that_name)
{
    begin(3);
    peer_close(open_member(FILTER, false));
    expect_a_newer_queue_to_stay(_i, 40000);
}
END_TEST

START_TEST(the_late_end_of_a_stored_session_leaves_a_newer_queue_of_that_name)
{
    begin(3);
    peer_close(open_member(FILTER, true));
    wait_ms(1000);
    mqtt_send(mqtt_dial((struct login){.node = 1, .id = "member"}));
    wait_ms(SYNC_MS / 2);  // An end that began after the pause would rightly take the restored queue.
    expect_a_newer_queue_to_stay(_i, SHORT_HOLD_MS);
}
END_TEST

START_TEST(the_late_end_of_a_subscribe_leaves_a_newer_queue_of_that_name)
{
    begin_to_join(3);
    wait_ms(1);
    mqtt_send(mqtt_dial((struct login){.node = 1, .id = "member"}));
    expect_a_newer_queue_to_stay(_i, SHORT_HOLD_MS);
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("mqtt_abandoned");
    tcase_set_timeout(tests, 60);
    tcase_add_loop_test(tests, a_kill_during_unsubscribe_leaves_no_queue, 0, CASES);
    tcase_add_loop_test(tests, a_kill_leaves_no_queue_whose_name_is_too_short_for_its_filter, 0, MOMENTS);
    tcase_add_loop_test(tests, a_kill_leaves_no_queue_that_a_resumed_session_has_declared_again, 0, MOMENTS);
    tcase_add_loop_test(tests, a_kill_at_the_end_of_a_clean_session_leaves_no_queue, 0, CASES);
    tcase_add_loop_test(tests, a_kill_at_the_expiry_of_a_session_leaves_no_queue, 0, CASES);
    tcase_add_loop_test(tests, a_kill_during_a_clean_start_leaves_no_queue, 0, CASES);
    tcase_add_loop_test(tests, a_kill_during_subscribe_leaves_no_queue_that_collects_messages, 0,
                        2 * JOIN_MOMENTS);
    tcase_add_loop_test(tests, a_client_that_is_replaced_during_subscribe_leaves_no_queue, 0, MOMENTS);
    tcase_add_test(tests, an_absent_member_keeps_its_messages_and_a_prepared_queue_stays);
    tcase_add_loop_test(tests, a_late_departure_leaves_a_newer_queue_of_that_name, 0, CASES);
    tcase_add_loop_test(tests, the_late_end_of_a_stored_session_leaves_a_newer_queue_of_that_name, 0, CASES);
    tcase_add_loop_test(tests, the_late_end_of_a_subscribe_leaves_a_newer_queue_of_that_name, 0, CASES);
    return suite_run("mqtt_abandoned", tests);
}
