// SPDX-License-Identifier: Apache-2.0
// A QoS 2 message of a shared subscription belongs to the member that it is sent to (MQTT 5.0 §4.8.2).
// links: world
#include "tests/unit/node/mqtt_hub.h"

#define FILTER "$share/g/w"

static struct peer *publisher;

static struct peer *begin_with_member(bool is_lasting, uint16_t receive_max)
{
    begin(true);
    wait_ms(3000);  // All nodes become voters.
    publisher = mqtt_open((struct login){.node = 3});
    return mqtt_open_subscriber((struct login){2, "hub", is_lasting, .receive_max = receive_max}, FILTER, 2);
}

static void publish(unsigned count, size_t bytes)
{
    struct buf payload = pattern(bytes, 0);
    for (unsigned i = 0; i < count; i++) {
        snprintf((char *)payload.ptr, payload.len, "%u", i);
        struct mqtt_publish m = message("w", "", 2);
        m.id = (uint16_t)(i + 1);
        m.payload = buf_span(&payload);
        mqtt_add_publish(publisher, m);
    }
    mqtt_send(publisher);
    buf_deinit(&payload);
}

static struct peer *open_other(bool is_lasting)
{
    return mqtt_open_subscriber((struct login){3, "other", .is_lasting = is_lasting}, FILTER, 2);
}

// The bits of _i choose the death of its node, an UNSUBSCRIBE, and the size. No parts may be left.
START_TEST(a_member_gets_its_messages_again_and_no_other_does)
{
    static const size_t BYTES[] = {8, 70000, 1200000};
    struct peer *hub = begin_with_member(true, 0);
    struct peer *other = open_other(true);
    hang_up(other);
    const uint64_t entries = world_metadata_entries(fixture.world, 3);
    publish(2, BYTES[_i / 4]);
    wait_ms(2000);
    other = open_other(true);
    if (_i & 2) {
        unsubscribe(hub, FILTER);
    }
    if (_i & 1) {
        inject(WORLD_KILL, 2, 600000);
    } else {
        hang_up(hub);
    }
    wait_ms(3000);
    struct peer *again = open_hub(1, 0);
    wait_ms(2000);
    ck_assert_uint_eq(other->received.len, 0);
    size_t pos = 0, again_pos = 0;
    for (int i = 0; i < 2; i++) {
        const struct mqtt_publish first = mqtt_next(hub, &pos).publish;
        const struct mqtt_publish m = mqtt_next(again, &again_pos).publish;
        ck_assert(!first.is_duplicate && m.is_duplicate && m.qos == 2 && m.id == first.id && !m.is_retained);
        ck_assert(span_equal(m.payload, first.payload));
    }
    expect_numbers(again, 0, 2);
    expect_numbers(open_hub(1, 0), 0, 0);
    wait_ms(2000);
    ck_assert_uint_eq(world_metadata_entries(fixture.world, 3), entries);
    fixture_end();
}
END_TEST

// The bits of _i choose the death of its node and a persistent session.
START_TEST(a_session_that_ends_leaves_others_only_what_it_was_not_sent)
{
    struct peer *hub = begin_with_member(_i & 2, 2);
    publish(6, 8);
    wait_ms(1000);
    struct peer *other = open_other(false);
    if (_i & 1) {
        inject(WORLD_KILL, 2, 600000);
    } else {
        hang_up(hub);
    }
    wait_ms(3000);
    mqtt_open((struct login){1, .id = "hub"});
    struct taken t = {0};
    take(other, &t, NUMBERS_MAX);
    ck_assert_uint_eq(t.count, 4);
    for (unsigned i = 0; i < t.count; i++) {
        ck_assert_uint_ge(t.numbers[i], 2);
    }
    fixture_end();
}
END_TEST

// _i chooses how the member leaves, the other's kind of session, and the moment. The other's node is
// slow to learn of the member's last write.
START_TEST(each_message_reaches_one_member_whenever_one_leaves)
{
    enum { COUNT = 8 };
    struct peer *hub = begin_with_member(true, 0), *other = open_other(_i & 4);
    for (uint32_t node = 1; node <= 3; node++) {
        world_set_link(fixture.world, node, node % 3 + 1,
                       (struct world_link){.bits_per_s = 1000000000, .delay_ns = 2 * SIM_MS});
    }
    publish(COUNT, 8);
    wait_ms(12 + (uint64_t)(_i / 4) * 2);  // The hub would have its first message after 38 ms.
    ck_assert(world_stall_thread(fixture.world, 3, "meta", 300 * SIM_MS));
    if (_i % 4 == 0) {
        hang_up(hub);
    } else if (_i % 4 == 1) {
        unsubscribe(hub, FILTER);
    } else {
        inject(_i % 4 == 2 ? WORLD_KILL : WORLD_POWER_CUT, 2, 20000);
    }
    wait_ms(6000);
    struct taken t = {0};
    take(other, &t, NUMBERS_MAX);
    hub = open_hub(1, 0);
    for (int round = 0; round < 2; round++) {
        wait_ms(round == 0 ? 0 : 20000);
        take(hub, &t, NUMBERS_MAX);
        take(other, &t, NUMBERS_MAX);
    }
    uint32_t seen = 0;
    for (unsigned i = 0; i < t.count; i++) {
        seen |= 1u << t.numbers[i];
    }
    ck_assert_uint_eq(seen, (1u << COUNT) - 1);
    ck_assert_uint_eq(t.count, COUNT);
    fixture_end();
}
END_TEST

START_TEST(more_messages_than_a_record_holds_come_in_their_order)
{
    struct peer *hub = begin_with_member(true, 0);
    publish(100, 40000);
    wait_ms(1000);
    expect_numbers(hub, 0, 100);
    fixture_end();
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("mqtt_shared");
    tcase_set_timeout(tests, 120);
    tcase_add_loop_test(tests, a_member_gets_its_messages_again_and_no_other_does, 0, 10);
    tcase_add_loop_test(tests, a_session_that_ends_leaves_others_only_what_it_was_not_sent, 0, 4);
    tcase_add_loop_test(tests, each_message_reaches_one_member_whenever_one_leaves, 0, 56);
    tcase_add_test(tests, more_messages_than_a_record_holds_come_in_their_order);
    return suite_run("mqtt_shared", tests);
}
