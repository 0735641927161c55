// SPDX-License-Identifier: Apache-2.0
// What an MQTT session gets, and in which order, while its subscriptions change and after a reconnect.
// links: world
#include "tests/unit/node/mqtt/mqtt_hub.h"

// ---- changes of subscriptions ----

// The bits of _i choose the setting. Without a persistent session, the first filter has no queue.
START_TEST(a_flow_keeps_its_order_and_every_message_while_subscriptions_change)
{
    enum { MESSAGES = 1000, LEAVE = 3 };
    static const struct {
        const char *filter;
        uint8_t qos;
    } CHANGES[] = {{"a/+", 1}, {"a/+", LEAVE}, {"a/#", 1},    {"+/b", 0},
                   {"a/#", 0}, {"+/b", 2},     {"+/b", LEAVE}};
    const bool is_lasting = _i & 1, is_near = _i & 2, is_far = _i & 8;
    begin(_i & 4);
    struct peer *hub = mqtt_open_subscriber((struct login){2, "hub", .is_lasting = is_lasting}, "a/#", 0);
    struct peer *publisher = mqtt_open((struct login){.node = is_near ? 2 : 1});
    if (is_far) {
        world_set_link(fixture.world, 1, 2,
                       (struct world_link){.bits_per_s = 1000000000, .delay_ns = 3 * SIM_MS});
    }
    for (unsigned i = 0; i < MESSAGES; i++) {
        const size_t change = i / 100;
        if (i % 100 == 20 && change < sizeof(CHANGES) / sizeof(CHANGES[0])) {
            if (CHANGES[change].qos == LEAVE) {
                mqtt_add_unsubscribe(hub, CHANGES[change].filter);
            } else {
                mqtt_add_subscribe(hub, CHANGES[change].filter, CHANGES[change].qos);
            }
            mqtt_send(hub);
        }
        publish_numbers(publisher, "a/b", i, i + 1, 0);
        wait_us(is_far ? 700 : 150);
    }
    expect_numbers(hub, 0, MESSAGES);
    fixture_end();
}
END_TEST

// The bits of _i choose the first QoS, quorum queues and a reconnect.
START_TEST(waiting_messages_keep_their_order_through_several_changes_of_the_qos)
{
    const uint8_t qos = _i & 1;
    const char *first_queue = qos == 0 ? QUEUE_0 : QUEUE_1;
    begin(_i & 2);
    struct peer *hub = open_hub(1, 0), *publisher = mqtt_open((struct login){.node = 3});
    subscribe(hub, "a", qos);
    run_verb("pause_queue", first_queue, NULL);
    for (unsigned round = 0; round < 4; round++) {
        subscribe(hub, "a", (qos + round) % 2);
        publish_numbers(publisher, "a", 30 * round, 30 * round + 30, 1);
    }
    if (_i & 4) {
        hang_up(hub);
        hub = open_hub(2, 0);
    }
    run_verb("resume_queue", first_queue, NULL);
    expect_numbers(hub, 0, 120);
    fixture_end();
}
END_TEST

// With _i, the second subscription has QoS 1 and ends. Otherwise it begins.
START_TEST(an_overlapping_subscription_takes_no_waiting_message_away)
{
    begin(false);
    struct peer *hub = open_hub(1, 0);
    subscribe(hub, "a/#", 0);
    if (_i == 1) {
        subscribe(hub, "a/b", 1);
    }
    run_verb("pause_queue", _i == 1 ? QUEUE_1 : QUEUE_0, NULL);
    publish_numbers(hub, "a/b", 0, 5, 1);
    if (_i == 1) {
        unsubscribe(hub, "a/b");
    } else {
        subscribe(hub, "a/b", 1);
    }
    publish_numbers(hub, "a/b", 5, 10, 1);
    run_verb("resume_queue", _i == 1 ? QUEUE_1 : QUEUE_0, NULL);
    expect_numbers(hub, 0, 10);
    fixture_end();
}
END_TEST

START_TEST(a_no_local_subscription_takes_no_own_message_from_one_whose_qos_has_changed)
{
    begin(false);
    struct peer *hub = open_hub(1, 1);
    subscribe(hub, "a/#", 0);
    subscribe(hub, "a/+", MQTT_OPTION_NO_LOCAL);
    run_verb("pause_queue", QUEUE_0, NULL);
    publish_numbers(hub, "a/b", 0, 3, 1);
    subscribe(hub, "a/#", 1);
    publish_numbers(hub, "a/b", 3, 6, 1);
    run_verb("resume_queue", QUEUE_0, NULL);
    expect_numbers(hub, 0, 6);
    fixture_end();
}
END_TEST

START_TEST(a_message_of_another_protocol_comes_once_after_a_change_of_the_qos)
{
    begin(false);
    struct peer *hub = open_hub(1, 0);
    subscribe(hub, "a/#", 0);
    subscribe(hub, "a/+", 0);
    subscribe(hub, "a/#", 1);
    amqp09_publish(peer_open(DIALECT_AMQP09, 0), "a.b", 1);
    wait_ms(500);
    ck_assert_str_eq(mqtt_payloads(hub), "m ");
    fixture_end();
}
END_TEST

// A client may wait for a response before it acknowledges. _i is 1 for a persistent session.
START_TEST(a_full_window_does_not_hold_up_an_unrelated_subscription_at_qos_0)
{
    begin(false);
    struct peer *hub = mqtt_open_subscriber((struct login){1, "hub", _i, .receive_max = 1}, "work/#", 1);
    publish_numbers(hub, "work/a", 0, 3, 1);
    mqtt_publish(hub, "response", "kept", true);
    for (int round = 0; round < 2; round++) {
        subscribe(hub, "response", 0);
        mqtt_publish(hub, "response", "live", false);
        wait_ms(100);
        unsubscribe(hub, "response");
    }
    ck_assert_str_eq(mqtt_payloads(hub), "0 kept live kept live ");
    fixture_end();
}
END_TEST

START_TEST(a_purge_of_the_former_queue_lets_the_later_messages_come)
{
    begin(true);
    struct peer *hub = open_hub(1, 0);
    subscribe(hub, "a", 0);
    run_verb("pause_queue", QUEUE_0, NULL);
    publish_numbers(hub, "a", 0, 5, 1);
    subscribe(hub, "a", 1);
    publish_numbers(hub, "a", 5, 10, 1);
    run_verb("purge_queue", QUEUE_0, NULL);
    expect_numbers(hub, 5, 10);
    fixture_end();
}
END_TEST

// The bits of _i choose the first QoS, quorum queues, an expiry in place of a purge, and a reconnect.
START_TEST(later_messages_do_not_take_the_place_of_those_that_are_gone)
{
    const uint8_t qos = _i & 1;
    const char *first_queue = qos == 0 ? QUEUE_0 : QUEUE_1;
    begin(_i & 2);
    struct peer *hub = open_hub(1, 0), *publisher = mqtt_open((struct login){.node = 3});
    subscribe(hub, "a", qos);
    run_verb("pause_queue", first_queue, NULL);
    for (int i = 0; i < 5; i++) {
        struct mqtt_publish gone = message("a", "99", 1);
        gone.properties = _i & 4 ? span_of("\2\0\0\0\1", 5) : span_str("");
        mqtt_add_publish(publisher, gone);
        mqtt_expect(publisher, MQTT_PUBACK);
    }
    subscribe(hub, "a", !qos);
    publish_numbers(publisher, "a", 0, 5, 1);
    subscribe(hub, "a", qos);
    if (_i & 8) {
        hang_up(hub);
    }
    if (!(_i & 4)) {
        run_verb("purge_queue", first_queue, NULL);
    }
    publish_numbers(publisher, "a", 5, 10, 1);
    wait_ms(2000);
    run_verb("resume_queue", first_queue, NULL);
    expect_numbers(_i & 8 ? open_hub(2, 0) : hub, 0, 10);
    fixture_end();
}
END_TEST

// The session's record is from before the first 15 messages were acknowledged.
START_TEST(a_backlog_ends_at_the_same_message_after_its_node_has_failed)
{
    begin(true);
    struct peer *hub = open_hub(2, 1), *publisher = mqtt_open((struct login){.node = 3});
    subscribe(hub, "a", 1);
    publish_numbers(publisher, "a", 0, 20, 1);
    wait_ms(500);
    ck_assert_str_eq(mqtt_payloads(hub), "0 ");  // It fills the window, so the others wait.
    subscribe(hub, "a", 0);
    run_verb("pause_queue", QUEUE_0, NULL);  // So the failed node has taken nothing at QoS 0.
    publish_numbers(publisher, "a", 20, 25, 1);
    subscribe(hub, "a", 1);
    publish_numbers(publisher, "a", 25, 30, 1);
    take(hub, &(struct taken){0}, 15);
    inject(WORLD_KILL, 2, 60000);
    wait_ms(3000);
    run_verb("resume_queue", QUEUE_0, NULL);
    expect_numbers(open_hub(1, 0), 15, 30);
    fixture_end();
}
END_TEST

// ---- shared subscriptions ----

START_TEST(a_backlog_does_not_hold_up_a_shared_subscription)
{
    begin(false);
    struct peer *hub = open_hub(1, 0), *publisher = mqtt_open((struct login){.node = 3});
    subscribe(hub, "$share/g/w", 1);
    subscribe(hub, "x", 1);
    run_verb("pause_queue", QUEUE_1, NULL);
    publish_numbers(publisher, "x", 0, 1, 1);
    subscribe(hub, "x", 0);
    struct peer *other = mqtt_open_subscriber((struct login){.node = 2}, "$share/g/w", 1);
    publish_numbers(publisher, "w", 1, 7, 1);
    struct taken t = {0};
    take(hub, &t, NUMBERS_MAX);
    take(other, &t, NUMBERS_MAX);
    ck_assert_uint_eq(t.count, 6);
    run_verb("resume_queue", QUEUE_1, NULL);
    expect_numbers(hub, 0, 1);
    fixture_end();
}
END_TEST

// With _i, the backlog is purged.
START_TEST(busy_shared_subscriptions_do_not_hold_up_the_end_of_a_backlog)
{
    begin(false);
    struct peer *hub = open_hub(1, 1), *publisher = mqtt_open((struct login){.node = 3});
    subscribe(hub, "$share/g/w", 1);
    subscribe(hub, "$share/h/w", 1);
    subscribe(hub, "$share/i/w", 1);
    subscribe(hub, "x", 1);
    run_verb("pause_queue", QUEUE_1, NULL);
    publish_numbers(publisher, "x", 0, 1, 1);
    subscribe(hub, "x", 0);
    publish_numbers(publisher, "x", 1, 2, 1);
    publish_numbers(publisher, "w", 2, 100, 1);
    run_verb(_i ? "purge_queue" : "resume_queue", QUEUE_1, NULL);
    struct taken t = {0};
    take(hub, &t, 100);
    bool has_come = false;
    for (unsigned i = 0; i < t.count; i++) {
        has_come |= t.numbers[i] == 1;
    }
    ck_assert(has_come);
    fixture_end();
}
END_TEST

// ---- slow nodes ----

// The hub is on node 2, and its subscription to "a" has its queue on node 1.
static struct peer *open_hub_away_from_its_queue(void)
{
    subscribe(open_hub(1, 0), "a", 1);
    struct peer *hub = open_hub(2, 0);
    subscribe(hub, "z", 0);
    ck_assert_uint_eq(world_queue_leader(fixture.world, "/", QUEUE_1), 1);
    ck_assert_uint_eq(world_queue_leader(fixture.world, "/", QUEUE_0), 2);
    return hub;
}

// With _i, the client reconnects before SUBACK.
START_TEST(publishes_behind_a_narrow_link_are_not_overtaken_after_a_change_of_the_qos)
{
    begin(false);
    struct peer *hub = open_hub_away_from_its_queue(), *publisher = mqtt_open((struct login){.node = 3});
    world_set_link(fixture.world, 1, 3, (struct world_link){.bits_per_s = 400000, .queue_ns = 20 * SIM_MS});
    struct buf large = pattern(30000, 0);
    for (unsigned i = 0; i < 20; i++) {
        snprintf((char *)large.ptr, large.len, "%u", i);
        mqtt_add_publish(publisher,
                         (struct mqtt_publish){.topic = span_str("a"), .payload = buf_span(&large)});
    }
    mqtt_send(publisher);
    wait_ms(200);
    mqtt_add_subscribe(hub, "a", MQTT_OPTION_RETAINED_NEVER);
    mqtt_send(hub);
    wait_ms(4000);
    if (_i == 1) {
        hang_up(hub);
        hub = open_hub(2, 0);
    }
    publish_numbers(publisher, "a", 20, 25, 0);
    wait_ms(20000);
    // What was on its way to the first connection at QoS 0 may be lost.
    const unsigned first = _i == 1 ? number_in(first_publish(hub).publish.payload) : 0;
    ck_assert_uint_lt(first, 15);
    expect_numbers(hub, first, 25);
    buf_deinit(&large);
    fixture_end();
}
END_TEST

// With _i, the answer to the flush also comes only after it has been repeated.
START_TEST(a_late_count_ends_a_backlog)
{
    begin(false);
    struct peer *hub = open_hub_away_from_its_queue(), *publisher = mqtt_open((struct login){.node = 2});
    for (uint64_t ms = 100; ms <= (_i ? 1600 : 700); ms += 100) {
        world_set_link(fixture.world, 1, 2,
                       (struct world_link){.bits_per_s = 1000000000, .delay_ns = ms * SIM_MS});
        wait_ms(1000);
    }
    publish_numbers(publisher, "a", 0, 5, 0);
    mqtt_add_subscribe(hub, "a", MQTT_OPTION_RETAINED_NEVER);
    mqtt_send(hub);
    wait_ms(20000);
    publish_numbers(publisher, "a", 5, 10, 0);
    wait_ms(20000);
    expect_numbers(hub, 0, 10);
    fixture_end();
}
END_TEST

// With _i the node freezes, and otherwise it dies.
START_TEST(a_change_of_the_qos_does_not_wait_for_a_node_that_fails)
{
    begin(false);
    struct peer *hub = open_hub_away_from_its_queue();
    ck_assert(world_stop_worker(fixture.world, 3, 1, 2000 * SIM_MS));
    mqtt_add_subscribe(hub, "a", 0);
    mqtt_send(hub);
    wait_ms(1500);
    ck_assert(world_inject(fixture.world, _i ? WORLD_PAUSE : WORLD_KILL, 3, 0, 120000 * SIM_MS));
    const uint64_t failed_at = now_ms();
    ck_assert_uint_eq(mqtt_expect(hub, MQTT_SUBACK), 0);
    ck_assert_uint_lt(now_ms() - failed_at, 2600);  // The rest of its lease.
    publish_numbers(hub, "a", 0, 5, 1);
    expect_numbers(hub, 0, 5);
    fixture_end();
}
END_TEST

// The node goes on routing by the old binding. The bits of _i choose the first QoS and a reconnect.
START_TEST(a_silent_node_delays_no_change_of_the_qos_and_its_messages_keep_their_order)
{
    const uint8_t qos = _i & 1;
    const char *first_queue = qos == 0 ? QUEUE_0 : QUEUE_1;
    begin(true);
    struct peer *hub = open_hub(2, 0), *publisher = mqtt_open((struct login){.node = 3});
    subscribe(hub, "a", qos);
    subscribe(hub, "z", !qos);
    run_verb("pause_queue", first_queue, NULL);
    inject(WORLD_CUT_OFF, 3, 7000);
    publish_numbers(publisher, "a", 5, 10, 0);
    wait_ms(3000);
    const uint64_t asked_at = now_ms();
    subscribe(hub, "a", !qos);
    ck_assert_uint_lt(now_ms() - asked_at, 100);
    publish_numbers(hub, "a", 0, 5, 1);
    expect_numbers(hub, 0, 5);
    if (_i & 2) {
        hang_up(hub);
    }
    wait_ms(8000);
    publish_numbers(publisher, "a", 10, 15, 1);
    hub = _i & 2 ? open_hub(1, 0) : hub;
    wait_ms(500);
    run_verb("resume_queue", first_queue, NULL);
    expect_numbers(hub, 5, 15);
    fixture_end();
}
END_TEST

// The topics move in opposite directions. _i is the first QoS of "a".
START_TEST(a_silent_node_keeps_its_order_through_the_changes_of_two_subscriptions)
{
    const char *former_queue = _i == 0 ? QUEUE_0 : QUEUE_1;
    begin(true);
    struct peer *hub = open_hub(2, 0), *publisher = mqtt_open((struct login){.node = 3});
    subscribe(hub, "a", (uint8_t)_i);
    subscribe(hub, "z", !_i);
    run_verb("pause_queue", former_queue, NULL);
    inject(WORLD_CUT_OFF, 3, 7000);
    publish_numbers(publisher, "a", 0, 5, 0);
    wait_ms(3000);
    subscribe(hub, "z", (uint8_t)_i);
    subscribe(hub, "a", !_i);
    wait_ms(8000);
    publish_numbers(publisher, "a", 5, 10, 1);
    run_verb("resume_queue", former_queue, NULL);
    expect_numbers(hub, 0, 10);
    fixture_end();
}
END_TEST

// Such a node still sends its heartbeats. _i chooses what stands still.
START_TEST(a_stalled_node_does_not_stop_a_session_of_another)
{
    const uint64_t stall_ns = 120000 * SIM_MS;
    begin(false);
    struct peer *hub = open_hub(1, 0), *publisher = mqtt_open((struct login){.node = 1});
    mqtt_publish(publisher, "a", "0", true);
    subscribe(hub, "a", 1 | MQTT_OPTION_RETAINED_NEVER);
    if (_i == 0) {
        ck_assert(world_stop_worker(fixture.world, 3, 1, stall_ns));
    } else if (_i == 1) {
        ck_assert(world_inject(fixture.world, WORLD_DISK_STALL, 3, 0, stall_ns));
    } else {
        ck_assert(world_stall_thread(fixture.world, 3, "meta", stall_ns));
    }
    mqtt_add_subscribe(hub, "a", 1);
    mqtt_send(hub);
    wait_ms(_i < 2 ? 15000 : 4000);
    expect_numbers(hub, 0, 1);
    const uint64_t asked_at = now_ms();
    subscribe(hub, "a", MQTT_OPTION_RETAINED_NEVER);
    ck_assert_uint_lt(now_ms() - asked_at, 100);
    publish_numbers(publisher, "a", 1, 5, 1);
    expect_numbers(hub, 1, 5);
    fixture_end();
}
END_TEST

// The node goes on routing by the old binding. The bits of _i choose the first QoS and a reconnect. With 4,
// the topic goes from a queue to a subscription without one.
START_TEST(a_node_whose_metadata_stands_still_keeps_its_order_through_a_change_of_the_qos)
{
    const bool is_direct = _i == 4;
    const uint8_t qos = is_direct || (_i & 1);
    const char *former_queue = qos == 0 ? QUEUE_0 : QUEUE_1;
    begin(false);
    struct peer *hub = mqtt_open_subscriber((struct login){2, "hub", .is_lasting = !is_direct}, "a", qos);
    struct peer *publisher = mqtt_open((struct login){.node = 3});
    subscribe(hub, is_direct ? "+" : "z", !qos);
    run_verb("pause_queue", former_queue, NULL);
    const uint64_t stalled_at = now_ms();
    ck_assert(world_stall_thread(fixture.world, 3, "meta", 40000 * SIM_MS));
    if (is_direct) {
        mqtt_add_unsubscribe(hub, "a");
    } else {
        mqtt_add_subscribe(hub, "a", !qos);
    }
    mqtt_send(hub);
    wait_ms(20000);
    publish_numbers(publisher, "z", 0, 200, 0);
    wait_ms(1000);
    expect_numbers(hub, 0, 200);
    if (_i & 2) {
        hub = open_hub(1, 0);
        wait_ms(500);
    }
    publish_numbers(publisher, "a", 5, 10, 1);
    ck_assert_uint_lt(now_ms() - stalled_at, 40000);
    wait_ms(25000);
    publish_numbers(publisher, "a", 10, 15, 1);
    run_verb("resume_queue", former_queue, NULL);
    expect_numbers(hub, 5, 15);
    fixture_end();
}
END_TEST

// ---- retained messages ----

static void retain(struct peer *p, struct span payload)
{
    add_retained(p, "large", payload, 1, 1);
    ck_assert_uint_lt(mqtt_expect(p, MQTT_PUBACK), MQTT_FAILED);
    wait_ms(1000);
}

// The bits of _i choose a message that is stored in parts, its clearing, and the death of the client's node.
// Two sessions have it in flight, and the second ends without an acknowledgement. No parts may be left.
START_TEST(a_large_retained_message_comes_again_after_it_was_replaced)
{
    begin(true);
    struct buf large = pattern(_i & 1 ? 1200000 : 70000, 0);
    struct peer *publisher = mqtt_open((struct login){.node = 3});
    struct peer *first = open_hub(2, 0);
    subscribe(first, "large", 1 | MQTT_OPTION_RETAINED_NEVER);
    wait_ms(2000);
    const uint64_t entries = world_metadata_entries(fixture.world, 3);
    unsubscribe(first, "large");
    retain(publisher, buf_span(&large));
    struct login logins[] = {{2, "hub", .is_lasting = true}, {2, "other", .is_lasting = true}};
    uint16_t ids[2];
    for (size_t i = 0; i < 2; i++) {
        struct peer *p = mqtt_open_subscriber(logins[i], "large", 1);
        wait_ms(1000);
        ck_assert(span_equal(first_publish(p).publish.payload, buf_span(&large)));
        ids[i] = first_publish(p).publish.id;
    }
    retain(publisher, span_str(_i & 2 ? "" : "7"));
    if (_i & 4) {
        inject(WORLD_KILL, 2, 60000);
        wait_ms(3000);
    }
    for (size_t i = 0; i < 2; i++) {
        logins[i].node = 1;
        struct peer *p = mqtt_open(logins[i]);
        wait_ms(1000);
        const struct mqtt_publish m = first_publish(p).publish;
        ck_assert(m.is_retained && m.id == ids[i] && span_equal(m.payload, buf_span(&large)));
        ck_assert(m.is_duplicate);
        take(p, &(struct taken){0}, i == 0 ? NUMBERS_MAX : 0);
    }
    retain(publisher, span_str(""));
    run_verb("clear_mqtt_sessions", "other", NULL);
    ck_assert_uint_eq(world_metadata_entries(fixture.world, 3), entries);
    buf_deinit(&large);
    fixture_end();
}
END_TEST

// The bits of _i choose a new filter that overlaps the old one, a reconnect, and quorum queues.
START_TEST(a_retained_message_has_its_place_among_the_queued_ones)
{
    begin(_i & 4);
    struct peer *hub = open_hub(1, 1), *publisher = mqtt_open((struct login){.node = 3});
    subscribe(hub, "a/b", 1);
    publish_numbers(publisher, "a/b", 0, 5, 1);
    unsubscribe(hub, "a/b");
    mqtt_publish(publisher, "a/b", "5", true);
    subscribe(hub, "a/b", 1 | MQTT_OPTION_RETAINED_NEVER);
    hub = open_hub(1, 1);
    subscribe(hub, _i & 1 ? "a/+" : "a/b", 1);
    publish_numbers(publisher, "a/b", 6, 9, 1);
    expect_numbers(_i & 2 ? open_hub(2, 0) : hub, 0, 9);
    fixture_end();
}
END_TEST

START_TEST(what_an_unsubscribe_has_left_precedes_a_retained_message_of_the_next_connection)
{
    begin(false);
    struct peer *hub = open_hub(1, 1);
    subscribe(hub, "a", 1);
    publish_numbers(hub, "a", 0, 5, 1);
    unsubscribe(hub, "a");
    mqtt_publish(hub, "a", "5", true);
    hub = open_hub(2, 1);
    subscribe(hub, "a", 1);
    expect_numbers(hub, 0, 6);
    fixture_end();
}
END_TEST

// ---- resuming ----

// MQTT 5.0 §3.10.4 and §4.4. With _i the subscriptions end, and otherwise they get QoS 0.
START_TEST(unacknowledged_messages_come_again_whatever_has_become_of_their_subscriptions)
{
    static const char *const FILTERS[] = {"a", "b", "c"};
    begin(false);
    leave_unacknowledged("z", 0, false);
    struct peer *hub = open_hub(1, 0);
    wait_ms(200);
    for (size_t i = 0; i < 3; i++) {
        if (_i == 1) {
            unsubscribe(hub, FILTERS[i]);
        } else {
            subscribe(hub, FILTERS[i], MQTT_OPTION_RETAINED_NEVER);
        }
    }
    const struct peer *earlier = hub;
    hub = open_hub(2, 0);
    wait_ms(3000);
    ck_assert_str_eq(mqtt_payloads(hub), "1 2 3 4 ");
    size_t pos = 0, earlier_pos = 0;
    for (unsigned i = 1; i <= 4; i++) {
        const uint16_t id = mqtt_next(earlier, &earlier_pos).publish.id;
        const struct mqtt_publish m = mqtt_next(hub, &pos).publish;
        ck_assert(m.is_duplicate && m.qos == 1 && m.id == id && m.is_retained == (i % 2 == 0));
    }
    fixture_end();
}
END_TEST

// The bits of _i choose quorum queues, and a shared subscription for the new message.
START_TEST(nothing_overtakes_the_unacknowledged_messages_of_a_paused_queue)
{
    begin(_i & 1);
    mqtt_publish(leave_unacknowledged(_i & 2 ? "$share/g/z" : "z", 0, false), "z", "5", false);
    run_verb("pause_queue", QUEUE_1, NULL);
    struct peer *hub = open_hub(2, 0);
    wait_ms(10000);
    run_verb("resume_queue", QUEUE_1, NULL);
    expect_numbers(hub, 1, 6);
    fixture_end();
}
END_TEST

START_TEST(a_large_retained_message_keeps_its_place_behind_one_that_is_gone)
{
    begin(false);
    struct peer *hub = open_hub(1, 0), *publisher = mqtt_open((struct login){.node = 3});
    struct buf large = pattern(200000, 0);
    memcpy(large.ptr, "1 ", 2);
    add_retained(publisher, "large", buf_span(&large), 1, 1);
    subscribe(hub, "a", 1);
    mqtt_expect(publisher, MQTT_PUBACK);
    publish_numbers(publisher, "a", 0, 1, 1);
    wait_ms(100);
    subscribe(hub, "large", 1);
    wait_ms(500);
    hang_up(hub);
    run_verb("purge_queue", QUEUE_1, NULL);
    publish_numbers(publisher, "a", 2, 5, 1);
    expect_numbers(open_hub(2, 0), 1, 5);
    buf_deinit(&large);
    fixture_end();
}
END_TEST

// _i is 1 for quorum queues.
START_TEST(qos0_messages_that_wait_behind_retained_ones_outlast_the_connection)
{
    begin(_i);
    struct peer *hub = open_hub(1, 1), *publisher = mqtt_open((struct login){.node = 3});
    retain_numbers(publisher, 3, 3);
    subscribe(hub, "z", 0);
    subscribe(hub, "n/#", 1);
    publish_numbers(publisher, "z", 3, 300, 1);
    hang_up(hub);
    expect_numbers(open_hub(2, 0), 0, 300);
    fixture_end();
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("mqtt_outbox");
    tcase_set_timeout(tests, 120);
    tcase_add_loop_test(tests, a_flow_keeps_its_order_and_every_message_while_subscriptions_change, 0, 16);
    tcase_add_loop_test(tests, waiting_messages_keep_their_order_through_several_changes_of_the_qos, 0, 8);
    tcase_add_loop_test(tests, an_overlapping_subscription_takes_no_waiting_message_away, 0, 2);
    tcase_add_test(tests, a_no_local_subscription_takes_no_own_message_from_one_whose_qos_has_changed);
    tcase_add_test(tests, a_message_of_another_protocol_comes_once_after_a_change_of_the_qos);
    tcase_add_loop_test(tests, a_full_window_does_not_hold_up_an_unrelated_subscription_at_qos_0, 0, 2);
    tcase_add_test(tests, a_purge_of_the_former_queue_lets_the_later_messages_come);
    tcase_add_test(tests, a_backlog_does_not_hold_up_a_shared_subscription);
    tcase_add_loop_test(tests, busy_shared_subscriptions_do_not_hold_up_the_end_of_a_backlog, 0, 2);
    tcase_add_loop_test(tests, publishes_behind_a_narrow_link_are_not_overtaken_after_a_change_of_the_qos, 0,
                        2);
    tcase_add_loop_test(tests, a_late_count_ends_a_backlog, 0, 2);
    tcase_add_loop_test(tests, a_change_of_the_qos_does_not_wait_for_a_node_that_fails, 0, 2);
    tcase_add_loop_test(tests, a_retained_message_has_its_place_among_the_queued_ones, 0, 8);
    tcase_add_test(tests, what_an_unsubscribe_has_left_precedes_a_retained_message_of_the_next_connection);
    tcase_add_loop_test(tests, unacknowledged_messages_come_again_whatever_has_become_of_their_subscriptions,
                        0, 2);
    tcase_add_loop_test(tests, nothing_overtakes_the_unacknowledged_messages_of_a_paused_queue, 0, 4);
    tcase_add_test(tests, a_large_retained_message_keeps_its_place_behind_one_that_is_gone);
    tcase_add_loop_test(tests, qos0_messages_that_wait_behind_retained_ones_outlast_the_connection, 0, 2);
    tcase_add_loop_test(tests, later_messages_do_not_take_the_place_of_those_that_are_gone, 0, 16);
    tcase_add_test(tests, a_backlog_ends_at_the_same_message_after_its_node_has_failed);
    tcase_add_loop_test(tests, a_silent_node_delays_no_change_of_the_qos_and_its_messages_keep_their_order, 0,
                        4);
    tcase_add_loop_test(tests, a_large_retained_message_comes_again_after_it_was_replaced, 0, 8);
    tcase_add_loop_test(tests, a_silent_node_keeps_its_order_through_the_changes_of_two_subscriptions, 0, 2);
    tcase_add_loop_test(tests, a_stalled_node_does_not_stop_a_session_of_another, 0, 3);
    tcase_add_loop_test(tests, a_node_whose_metadata_stands_still_keeps_its_order_through_a_change_of_the_qos,
                        0, 5);
    return suite_run("mqtt_outbox", tests);
}
