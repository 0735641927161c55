// SPDX-License-Identifier: Apache-2.0
// links: world
// The connections of one MQTT client id follow each other in one order on three nodes
// (docs/reference/mqtt.md).
#include "tests/unit/node/mqtt/mqtt_fixture.h"
#include "tests/unit/parts.h"

// ---- fixture ----

static void set_up(void)
{
    fixture_begin(3, "warren.workers = 2");
    wait_ms(1000);  // At first, only node 1 votes in the metadata store.
}

// ---- helpers ----

// Bit 0 of a loop's number chooses the kind of session, and the rest the node.
static struct login device(uint32_t node, int variant)
{
    return (struct login){.node = node, .id = "device", .is_lasting = variant & 1, .will = "offline"};
}

struct watchers {
    struct peer *direct, *queued;
};

static struct watchers watch(const char *topic)
{
    return (struct watchers){mqtt_open_subscriber((struct login){.node = 3}, topic, 0),
                             mqtt_open_subscriber((struct login){.node = 3}, topic, 1)};
}

static void expect_seen(struct watchers w, const char *payloads)
{
    ck_assert_str_eq(mqtt_payloads(w.direct), payloads);
    ck_assert_str_eq(mqtt_payloads(w.queued), payloads);
}

static void expect_retained(const char *payloads)
{
    struct peer *p = mqtt_open_subscriber((struct login){.node = 3}, "status", 0);
    wait_ms(100);
    ck_assert_str_eq(mqtt_payloads(p), payloads);
}

static struct peer *come_online(struct login l)
{
    struct peer *p = mqtt_open(l);
    ck_assert_uint_eq(mqtt_publish(p, "status", "online", true), MQTT_SUCCESS);
    return p;
}

static void finish_qos2(struct peer *p, struct mqtt_publish m)
{
    m.is_duplicate = true;
    mqtt_add_publish(p, m);
    ck_assert_uint_eq(mqtt_expect(p, MQTT_PUBREC), MQTT_SUCCESS);
    mqtt_put_ack(&p->out, MQTT_5, MQTT_PUBREL, m.id, MQTT_SUCCESS);
    ck_assert_uint_eq(mqtt_expect(p, MQTT_PUBCOMP), MQTT_SUCCESS);
}

// ---- QoS 2 ----

START_TEST(a_qos_2_message_that_is_repeated_after_a_reconnect_arrives_once)
{
    const struct watchers w = watch("exact");
    struct peer *upgraded =
        mqtt_open_subscriber((struct login){3, "upgraded", .is_lasting = true}, "exact", 1);
    mqtt_add_subscribe(upgraded, "exact", 2);
    ck_assert_uint_eq(mqtt_expect(upgraded, MQTT_SUBACK), 2);
    struct peer *shared = mqtt_open_subscriber((struct login){.node = 3}, "$share/g/exact", 1);
    struct peer *first = mqtt_open((struct login){1, "sender", .is_lasting = true});
    mqtt_add_publish(first, message("exact", "once", 2));
    mqtt_send(first);
    peer_close(first);
    wait_ms(_i / 2 * 10);
    finish_qos2(mqtt_open((struct login){1 + _i % 2, "sender", .is_lasting = true}),
                message("exact", "once", 2));
    wait_ms(1000);
    expect_seen(w, "once ");
    ck_assert_str_eq(mqtt_payloads(upgraded), "once ");
    ck_assert_str_eq(mqtt_payloads(shared), "once ");
}
END_TEST

START_TEST(a_reconnect_waits_for_a_qos_2_message_whose_queue_is_slow)
{
    const struct watchers w = watch("exact");
    struct peer *near = mqtt_open_subscriber((struct login){.node = 1}, "exact", 1);
    struct peer *first = mqtt_open((struct login){1, "sender", .is_lasting = true});
    inject(WORLD_PAUSE, 3, 8000);
    mqtt_add_publish(first, message("exact", "once", 2));
    peer_flush(first);
    while (mqtt_payloads(near)[0] == '\0') {
        wait_ms(50);
    }
    finish_qos2(mqtt_open((struct login){2, "sender", .is_lasting = true}), message("exact", "once", 2));
    wait_ms(3000);
    expect_seen(w, "once ");
    ck_assert_str_eq(mqtt_payloads(near), "once ");
}
END_TEST

// ---- partitions ----

// Refused connections make a node look dead, as long as no third node says otherwise.
START_TEST(a_connection_on_a_node_that_was_taken_for_dead_is_closed_when_it_is_back)
{
    struct peer *first = mqtt_open((struct login){.node = 1, .id = "device"});
    world_reject_at_cuts(fixture.world);
    inject(WORLD_KILL, 3, 3000);
    wait_ms(1500);
    inject(WORLD_CUT_OFF, 1, 8000);
    wait_ms(4000);
    struct peer *second = mqtt_open((struct login){.node = 2, .id = "device"});
    wait_ms(10000);
    ck_assert(first->has_ended);
    ck_assert(!second->has_ended);
}
END_TEST

// The queue of the watchers is on node 3. The publisher's node is cut off, or that one.
START_TEST(a_qos_2_publisher_that_is_cut_off_from_a_queue_is_answered_and_its_message_arrives_once)
{
    const struct watchers w = watch("exact");
    struct peer *near = mqtt_open_subscriber((struct login){.node = 1}, "exact", 0);
    struct peer *first = mqtt_open((struct login){1, "sender", .is_lasting = true});
    ck_assert_uint_eq(mqtt_publish(first, "other", "", false), MQTT_NO_SUBSCRIBERS);
    inject(WORLD_CUT_OFF, _i == 0 ? 1 : 3, 15000);
    mqtt_add_publish(first, message("exact", "once", 2));
    mqtt_send(first);
    wait_ms(10000);
    if (_i == 0) {
        ck_assert(first->has_ended);
        wait_ms(10000);
        finish_qos2(mqtt_open((struct login){2, "sender", .is_lasting = true}), message("exact", "once", 2));
        wait_ms(3000);
        ck_assert_str_eq(mqtt_payloads(w.queued), "once ");
    } else {
        size_t pos = 0;
        const struct packet answer = mqtt_next(first, &pos);
        ck_assert_int_eq(answer.type, MQTT_PUBREC);
        ck_assert_uint_eq(answer.reason, MQTT_NOT_ACCEPTED);
        wait_ms(10000);
    }
    ck_assert_str_eq(mqtt_payloads(near), "once ");
}
END_TEST

// The queue is replicated, and the cut comes between the routing of the message and its confirm.
START_TEST(a_qos_2_message_that_a_cut_overtakes_is_answered_and_arrives_once)
{
    fixture_end();
    fixture_begin(3, "mqtt.durable_queue_type = quorum");
    struct peer *queued = mqtt_open_subscriber((struct login){3, "reader", .is_lasting = true}, "exact", 1);
    struct peer *near = mqtt_open_subscriber((struct login){.node = 1}, "exact", 0);
    struct peer *first = mqtt_open((struct login){1, "sender", .is_lasting = true});
    mqtt_add_publish(first, message("exact", "once", 2));
    mqtt_send(first);
    struct sim *s = world_sim(fixture.world);
    while (mqtt_payloads(near)[0] == '\0') {
        sim_run_until(s, s->now + SIM_MS / 100);
    }
    inject(WORLD_CUT_OFF, 1, 15000);
    wait_ms(10000);
    ck_assert(first->has_ended);
    wait_ms(15000);
    finish_qos2(mqtt_open((struct login){2, "sender", .is_lasting = true}), message("exact", "once", 2));
    wait_ms(3000);
    ck_assert_str_eq(mqtt_payloads(queued), "once ");
    ck_assert_str_eq(mqtt_payloads(near), "once ");
}
END_TEST

START_TEST(an_older_publisher_that_is_cut_off_from_an_unreplicated_queue_is_closed)
{
    watch("exact");
    struct peer *p = peer_connect_to(1, WORLD_MQTT);
    struct buf rest = {0};
    buf_bytes(&rest, "\0\4MQTT\4\2\0\0\0\0", 12);
    mqtt_add(p, MQTT_CONNECT << 4, &rest);
    ck_assert_uint_eq(mqtt_expect(p, MQTT_CONNACK), MQTT_SUCCESS);
    inject(WORLD_CUT_OFF, _i == 1 ? 3 : 1, 60000);
    wait_ms(_i == 2 ? 20000 : 0);
    const struct mqtt_publish m = message("exact", "once", 1);
    mqtt_put_publish(&p->out, 4, &m);
    mqtt_send(p);
    ck_assert(!p->has_ended);
    wait_ms(10000);
    ck_assert(p->has_ended);
}
END_TEST

// Bit 0 chooses the kind of session. With bit 1, the node has just heard from a majority.
START_TEST(a_publisher_of_a_retained_message_on_a_node_that_is_cut_off_is_closed_in_time)
{
    watch("status");
    struct peer *p = come_online(device(1, _i));
    wait_ms(_i & 2 ? 0 : 5000);
    inject(WORLD_CUT_OFF, 1, 60000);
    struct mqtt_publish m = message("status", "busy", 1);
    m.is_retained = true;
    mqtt_add_publish(p, m);
    mqtt_send(p);
    wait_ms(6000);
    ck_assert(!p->has_ended);
    wait_ms(3900);
    ck_assert(p->has_ended);
}
END_TEST

START_TEST(a_retained_message_waits_through_a_short_cut)
{
    watch("status");
    struct peer *p = come_online(device(1, _i));
    inject(WORLD_CUT_OFF, 1, 3000);
    ck_assert_uint_eq(mqtt_publish(p, "status", "busy", true), MQTT_SUCCESS);
    wait_ms(5000);
    inject(WORLD_CUT_OFF, 1, 20000);
    wait_ms(15000);
    ck_assert(!p->has_ended);
}
END_TEST

// ---- wills ----

START_TEST(a_will_comes_before_the_messages_of_the_next_connection)
{
    const struct watchers w = watch("status");
    struct peer *old = come_online(device(1 + _i / 4 % 2, _i));
    if (_i & 2) {
        peer_close(old);
    }
    come_online(device(1 + _i / 8, _i));
    wait_ms(5000);
    expect_seen(w, "online offline online ");
    expect_retained("online ");
}
END_TEST

START_TEST(a_will_that_an_alarm_holds_comes_before_the_next_connection)
{
    const struct watchers w = watch("status");
    struct peer *old = come_online(device(1 + _i / 2, _i));
    inject(WORLD_MEMORY_ALARM, 3, 8000);
    wait_ms(2000);
    peer_close(old);
    wait_ms(2000);
    expect_seen(w, "online ");
    come_online(device(2, _i));
    wait_ms(5000);
    expect_seen(w, "online offline online ");
    expect_retained("online ");
}
END_TEST

START_TEST(a_connection_on_a_frozen_node_does_nothing_after_the_next_one_began)
{
    static const uint64_t SILENT_MS[] = {0, 12000, 5000};  // Before the next one connects.
    const struct watchers w = watch("status");
    struct login l = device(1, _i);
    l.will = _i & 2 ? NULL : l.will;
    struct peer *old = come_online(l);
    wait_ms(100);
    inject(WORLD_PAUSE, 1, _i & 4 ? 20000 : 7000);
    struct mqtt_publish stale = message("status", "stale", 0);
    mqtt_add_publish(old, stale);
    stale.is_retained = true;
    mqtt_add_publish(old, stale);
    peer_flush(old);
    wait_ms(SILENT_MS[_i / 4]);
    l.node = 2;
    struct peer *next = mqtt_dial(l);
    ck_assert_uint_eq(mqtt_expect(next, MQTT_CONNACK), MQTT_SUCCESS);
    ck_assert_uint_eq(mqtt_publish(next, "status", "online", true), MQTT_SUCCESS);
    wait_ms(15000);
    expect_seen(w, l.will ? "online offline online " : "online online ");
    expect_retained("online ");
    ck_assert_uint_eq(mqtt_expect(old, MQTT_DISCONNECT), MQTT_TAKEN_OVER);
    ck_assert(!next->has_ended);
}
END_TEST

START_TEST(all_wills_are_published_when_their_node_stops)
{
    enum { DEVICES = 40 };
    struct peer *watcher = mqtt_open_subscriber((struct login){.node = 3}, "status", 0);
    char id[16], expected[2 * DEVICES + 1] = "";
    struct peer *last = NULL;
    for (size_t i = 0; i < DEVICES; i++) {
        snprintf(id, sizeof(id), "device%zu", i);
        last = mqtt_open((struct login){1 + _i / 2, id, .is_lasting = _i & 1, .will = "x"});
        memcpy(expected + 2 * i, "x ", 3);
    }
    inject(WORLD_RESTART, 1 + _i / 2, 60000);
    wait_ms(20000);
    ck_assert_uint_eq(mqtt_expect(last, MQTT_DISCONNECT), MQTT_SHUTTING_DOWN);
    ck_assert_str_eq(mqtt_payloads(watcher), expected);
}
END_TEST

START_TEST(a_will_is_withdrawn_before_the_socket_closes_after_disconnect)
{
    const struct watchers w = watch("status");
    struct peer *p = come_online(device(2, _i));
    inject(WORLD_CUT_OFF, 2, 700);
    mqtt_put_disconnect(&p->out, MQTT_5, MQTT_SUCCESS);
    peer_flush(p);
    for (const uint64_t until = now_ms() + 5000; !p->has_ended && now_ms() < until;) {
        wait_ms(1);
    }
    ck_assert(p->has_ended);
    inject(WORLD_POWER_CUT, 2, 20000);
    come_online(device(1, _i));
    wait_ms(1000);
    expect_seen(w, "online online ");
}
END_TEST

START_TEST(a_will_is_published_once_if_its_node_dies)
{
    const struct watchers w = watch("status");
    come_online(device(2, _i));
    inject(_i & 2 ? WORLD_POWER_CUT : WORLD_KILL, 2, 80000);
    wait_ms(_i & 2 ? 70000 : 5000);  // A silent node is given up after consumer_disconnected_timeout.
    expect_seen(w, "online offline ");
    expect_retained("offline ");
    wait_ms(90000);
    come_online(device(2, _i));
    wait_ms(1000);
    expect_seen(w, "online offline online ");
}
END_TEST

// The client stays through the partition, or vanishes during it.
START_TEST(a_client_whose_will_was_published_during_a_partition_is_closed_after_it)
{
    const struct watchers w = watch("status");
    struct peer *p = come_online(device(2, _i));
    inject(WORLD_CUT_OFF, 2, 80000);
    wait_ms(70000);
    ck_assert(!p->has_ended);
    if (_i & 2) {
        peer_close(p);
    }
    wait_ms(30000);
    ck_assert((_i & 2) || p->has_ended);
    expect_seen(w, "online offline ");
    come_online(device(2, _i));
    wait_ms(5000);
    expect_seen(w, "online offline online ");
    expect_retained("online ");
}
END_TEST

START_TEST(a_will_waits_for_a_majority)
{
    const struct watchers w = watch("status");
    struct peer *p = come_online(device(1, _i));
    inject(WORLD_CUT_OFF, 1, 25000);
    wait_ms(2000);
    peer_close(p);
    wait_ms(45000);
    expect_seen(w, "online offline ");
    expect_retained("offline ");
}
END_TEST

// The next connection is accepted without a majority, and the partition ends at about that moment.
START_TEST(a_will_that_waits_for_a_majority_does_not_follow_the_next_connection)
{
    struct peer *watcher = mqtt_open_subscriber((struct login){.node = 1}, "status", 0);
    come_online(device(1, 0));
    inject(WORLD_CUT_OFF, 1, 4500 + (uint64_t)_i / 2 * 500);
    struct peer *next = mqtt_open(device(1, 0));
    ck_assert_uint_eq(mqtt_publish(next, "status", "back", _i & 1), MQTT_SUCCESS);
    wait_ms(20000);
    const char *seen = mqtt_payloads(watcher);
    ck_assert_msg(strcmp(seen, "online back ") == 0 || strcmp(seen, "online offline back ") == 0, "%s", seen);
    if (_i & 1) {
        expect_retained("back ");
    }
    ck_assert(!next->has_ended);
}
END_TEST

// ---- partitions ----

// The older connection is on the node that is cut off, or the newer one is.
START_TEST(only_the_later_connection_is_left_after_a_partition)
{
    const bool is_newer_cut_off = _i & 1;
    struct peer *older = mqtt_open_subscriber((struct login){is_newer_cut_off ? 1 : 3, .id = "twin"}, "a", 0);
    inject(WORLD_CUT_OFF, 3, _i & 2 ? 20000 : 10000);
    wait_ms(_i & 2 ? 12000 : 2000);
    struct peer *newer = mqtt_open((struct login){is_newer_cut_off ? 3 : 1, .id = "twin"});
    wait_ms(20000);
    ck_assert_uint_eq(mqtt_expect(older, MQTT_DISCONNECT), MQTT_TAKEN_OVER);
    ck_assert(!newer->has_ended);
}
END_TEST

START_TEST(a_node_without_a_majority_goes_on_serving_its_clients)
{
    struct peer *subscriber = mqtt_open_subscriber((struct login){.node = 3}, "a", 0);
    struct peer *publisher = mqtt_open((struct login){3, "publisher", .will = _i ? "gone" : NULL});
    inject(WORLD_CUT_OFF, 3, _i ? 50000 : 100000);  // After a minute, the others would publish a will.
    wait_ms(5000);
    ck_assert_uint_eq(mqtt_publish(publisher, "a", "1", false), MQTT_SUCCESS);
    wait_ms(20000);
    const uint64_t before = now_ms();
    ck_assert_uint_eq(mqtt_publish(publisher, "a", "2", false), MQTT_SUCCESS);
    ck_assert_uint_lt(now_ms() - before, 100);
    wait_ms(100000);
    ck_assert_uint_eq(mqtt_publish(publisher, "a", "3", false), MQTT_SUCCESS);
    wait_ms(100);
    ck_assert_str_eq(mqtt_payloads(subscriber), "1 2 3 ");
}
END_TEST

START_TEST(one_of_several_connections_that_come_at_once_is_left)
{
    struct peer *peers[6];
    for (uint32_t i = 0; i < 6; i++) {
        struct login l = device(1 + i % 3, _i);
        l.will = _i & 2 ? NULL : l.will;
        peers[i] = mqtt_dial(l);
        mqtt_send(peers[i]);
        wait_ms(_i / 4);
    }
    wait_ms(10000);
    int left = 0;
    for (uint32_t i = 0; i < 6; i++) {
        left += !peers[i]->has_ended;
    }
    ck_assert_int_eq(left, 1);
}
END_TEST

// A worker hears of a large deletion over several turns, and of the newest objects first.
START_TEST(the_deletion_of_a_large_vhost_is_not_reported_as_a_take_over)
{
    struct peer *admin = peer_open(DIALECT_AMQP09, 0);
    for (int i = 0; i < 2500; i++) {
        char name[16];
        snprintf(name, sizeof(name), "x%d", i);
        amqp_send_exchange_declare(&admin->out, 1,
                                   &(struct amqp_exchange_declare){.exchange = span_str(name),
                                                                   .type = span_str("direct"),
                                                                   .durable = true});
    }
    amqp_send_queue_declare(&admin->out, 1,
                            &(struct amqp_queue_declare){.queue = span_str("last"), .durable = true});
    while (!peer_has_received(admin, span_str("last"))) {
        ck_assert(!admin->has_ended);
        peer_flush(admin);
    }
    struct peer *client = mqtt_open(device(1 + _i / 2 % 2, _i));
    if (_i >= 4) {
        mqtt_add_subscribe(client, "commands", 1);
        mqtt_expect(client, MQTT_SUBACK);
    }
    world_command(fixture.world, 1, world_request("delete_vhost", "/", NULL), NULL, NULL);
    ck_assert_uint_eq(mqtt_expect(client, MQTT_DISCONNECT), MQTT_ADMINISTRATIVE);
}
END_TEST

enum { CUT_MOMENTS = 6 };

// The variant chooses which exchange between the nodes the cut interrupts.
static void send_and_cut_off(struct peer *p, uint32_t node, int variant)
{
    const struct world_link slow = {.bits_per_s = 1000000000, .delay_ns = 20 * SIM_MS, .queue_ns = SIM_MS};
    world_set_link(fixture.world, node, 0, slow);
    mqtt_send(p);
    wait_ms(20 * (uint64_t)(variant % CUT_MOMENTS));
    inject(WORLD_CUT_OFF, node, 5000);
}

// The cut holds back the removal of the binding until the client has subscribed again on another node.
START_TEST(an_unanswered_unsubscribe_does_not_end_a_later_subscription)
{
    const uint32_t leader = world_metadata_leader(fixture.world), far = leader % 3 + 1;
    struct login login = {.node = leader, .id = "device", .is_lasting = _i >= CUT_MOMENTS};
    if (login.is_lasting) {
        mqtt_open_subscriber(login, "other", 1);  // Its queue is then on a node that stays.
    }
    login.node = far;
    struct peer *earlier = mqtt_open_subscriber(login, "topic", 1);
    mqtt_add_unsubscribe(earlier, "topic");
    send_and_cut_off(earlier, far, _i);
    login.node = leader;
    struct peer *later = mqtt_open_subscriber(login, "topic", 1);
    wait_ms(12000);
    mqtt_publish(mqtt_open((struct login){.node = leader}), "topic", "news", false);
    wait_ms(1000);
    ck_assert_str_eq(mqtt_payloads(later), "news ");
}
END_TEST

// The session has both of its queues, so that a binding can move between them.
static struct peer *open_with_both_queues(struct login login)
{
    struct peer *p = mqtt_open_subscriber(login, "topic", 1);
    mqtt_add_subscribe(p, "other", 1);
    ck_assert_uint_eq(mqtt_expect(p, MQTT_SUBACK), 1);
    mqtt_add_subscribe(p, "other", 0);
    ck_assert_uint_eq(mqtt_expect(p, MQTT_SUBACK), 0);
    return p;
}

START_TEST(an_unanswered_change_of_qos_does_not_change_a_later_subscription)
{
    const uint32_t leader = world_metadata_leader(fixture.world), far = leader % 3 + 1;
    struct login login = {.node = leader, .id = "device", .is_lasting = _i >= CUT_MOMENTS};
    if (login.is_lasting) {
        open_with_both_queues(login);  // They are then on a node that stays.
    }
    login.node = far;
    struct peer *earlier = open_with_both_queues(login);
    mqtt_add_subscribe(earlier, "topic", 0);
    send_and_cut_off(earlier, far, _i);
    login.node = leader;
    struct peer *later = open_with_both_queues(login);
    wait_ms(12000);
    mqtt_publish(mqtt_open((struct login){.node = leader}), "topic", "news", false);
    wait_ms(1000);
    ck_assert_str_eq(mqtt_payloads(later), "news ");
    size_t pos = 0;
    for (struct packet p = mqtt_next(later, &pos); p.type != 0; p = mqtt_next(later, &pos)) {
        ck_assert(p.type != MQTT_PUBLISH || p.publish.qos == 1);
    }
}
END_TEST

static void count_bindings_of_topic(void *ctx, const json_t *answer)
{
    char *rows = json_dumps(json_object_get(answer, "rows"), 0);
    ck_assert_ptr_nonnull(rows);
    *(int *)ctx = 0;
    for (const char *at = rows; (at = strstr(at, "\"topic\"")) != NULL; at++) {
        ++*(int *)ctx;
    }
    free(rows);
}

static void note_success(void *ctx, const json_t *answer)
{
    *(bool *)ctx = answer && json_integer_value(json_object_get(answer, "exit")) == 0;
}

enum { WRITE_MOMENTS = 4 };

// The version of the queue's record guards the removal of a clean session's binding. An operator changes that
// record, and the client's node hears of it late. The variant chooses an UNSUBSCRIBE or a change of QoS, and
// its moment.
START_TEST(a_binding_goes_although_its_guard_was_stale)
{
    const uint32_t leader = world_metadata_leader(fixture.world), far = leader % 3 + 1;
    const bool is_move = _i >= WRITE_MOMENTS;
    struct peer *p = open_with_both_queues((struct login){.node = far, .id = "device"});
    const struct world_link slow = {.bits_per_s = 1000000000, .delay_ns = 40 * SIM_MS, .queue_ns = SIM_MS};
    world_set_link(fixture.world, far, 0, slow);
    bool is_updated = false;
    world_command(fixture.world, leader,
                  world_request("update_queue", "mqtt-subscription-deviceqos1", "--set=x-max-length=1000",
                                "--accept-loss=true", NULL),
                  note_success, &is_updated);
    wait_ms(60 * (uint64_t)(_i % WRITE_MOMENTS));
    if (is_move) {
        mqtt_add_subscribe(p, "topic", 0);
    } else {
        mqtt_add_unsubscribe(p, "topic");
    }
    ck_assert_uint_eq(mqtt_expect(p, is_move ? MQTT_SUBACK : MQTT_UNSUBACK), MQTT_SUCCESS);
    int bindings = -1;
    world_command(fixture.world, far, world_request("list_bindings", "routing_key", NULL),
                  count_bindings_of_topic, &bindings);
    wait_ms(1000);
    ck_assert_int_eq(bindings, is_move ? 1 : 0);
    ck_assert(is_updated);
}
END_TEST

int main(void)
{
    Suite *suite = suite_create("mqtt_takeover");
    TCase *quick = add_part(suite, "quick", 60), *rest = add_long_part(suite, "rest", 60);
    tcase_add_checked_fixture(quick, set_up, fixture_end);
    tcase_add_checked_fixture(rest, set_up, fixture_end);
    tcase_add_loop_test(quick, a_qos_2_message_that_is_repeated_after_a_reconnect_arrives_once, 0, 4);
    tcase_add_test(quick, a_reconnect_waits_for_a_qos_2_message_whose_queue_is_slow);
    tcase_add_test(quick, a_connection_on_a_node_that_was_taken_for_dead_is_closed_when_it_is_back);
    tcase_add_test(quick, a_qos_2_message_that_a_cut_overtakes_is_answered_and_arrives_once);
    tcase_add_loop_test(quick, an_older_publisher_that_is_cut_off_from_an_unreplicated_queue_is_closed, 0, 3);
    tcase_add_loop_test(quick, a_publisher_of_a_retained_message_on_a_node_that_is_cut_off_is_closed_in_time,
                        0, 4);
    tcase_add_loop_test(quick, a_retained_message_waits_through_a_short_cut, 0, 2);
    tcase_add_loop_test(quick, a_will_comes_before_the_messages_of_the_next_connection, 0, 16);
    tcase_add_loop_test(quick, a_will_that_an_alarm_holds_comes_before_the_next_connection, 0, 4);
    tcase_add_loop_test(quick, a_connection_on_a_frozen_node_does_nothing_after_the_next_one_began, 0, 12);
    tcase_add_loop_test(quick, all_wills_are_published_when_their_node_stops, 0, 4);
    tcase_add_loop_test(quick, a_will_is_withdrawn_before_the_socket_closes_after_disconnect, 0, 2);
    tcase_add_loop_test(quick, a_will_is_published_once_if_its_node_dies, 0, 4);
    tcase_add_loop_test(quick, a_client_whose_will_was_published_during_a_partition_is_closed_after_it, 0, 4);
    tcase_add_loop_test(quick, a_will_waits_for_a_majority, 0, 2);
    tcase_add_loop_test(quick, a_will_that_waits_for_a_majority_does_not_follow_the_next_connection, 0, 8);
    tcase_add_loop_test(quick, only_the_later_connection_is_left_after_a_partition, 0, 4);
    tcase_add_loop_test(quick, a_node_without_a_majority_goes_on_serving_its_clients, 0, 2);
    tcase_add_loop_test(quick, one_of_several_connections_that_come_at_once_is_left, 0, 12);
    add_sweep(quick, rest, the_deletion_of_a_large_vhost_is_not_reported_as_a_take_over, 8, 7);
    tcase_add_loop_test(
        quick, a_qos_2_publisher_that_is_cut_off_from_a_queue_is_answered_and_its_message_arrives_once, 0, 2);
    tcase_add_loop_test(quick, an_unanswered_unsubscribe_does_not_end_a_later_subscription, 0,
                        2 * CUT_MOMENTS);
    tcase_add_loop_test(quick, an_unanswered_change_of_qos_does_not_change_a_later_subscription, 0,
                        2 * CUT_MOMENTS);
    tcase_add_loop_test(quick, a_binding_goes_although_its_guard_was_stale, 0, 2 * WRITE_MOMENTS);
    return run_parts(suite);
}
