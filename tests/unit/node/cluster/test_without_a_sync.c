// SPDX-License-Identifier: Apache-2.0
// Requests that applications repeat for every message, and that must not wait for a disk or another node.
// Each test takes those away, and expects the answer all the same.
// links: world
#include "tests/unit/node/protocol_fixture.h"

enum { NODES = 3, SOON_MS = 2 };
static const char *const TYPES[] = {"classic", "quorum"};

static void set_up(void)
{
    fixture_begin(NODES, NULL);
}

static void stall_disks(void)
{
    for (uint32_t node = 1; node <= NODES; node++) {
        ck_assert(world_inject(fixture.world, WORLD_DISK_STALL, node, 0, 200 * SIM_MS));
    }
}

static void pause_others(uint32_t own, uint64_t ms)
{
    for (uint32_t node = 1; node <= NODES; node++) {
        ck_assert(node == own || world_inject(fixture.world, WORLD_PAUSE, node, 0, ms * SIM_MS));
    }
}

static void send_and_wait(struct peer *p, uint64_t ms)
{
    p->received.len = 0;
    world_socket_send(p->socket, buf_span(&p->out));
    p->out.len = 0;
    wait_ms(ms);
}

// Returns how many of that method have come since the last request. `last` may be NULL.
static int count_received(const struct peer *p, uint32_t id, struct amqp_method *last)
{
    struct amqp_frame f;
    struct amqp_frame_fault fault;
    struct amqp_method m;
    int count = 0;
    size_t size;
    for (size_t at = 0; at < p->received.len; at += size) {
        const struct span rest = span_of(p->received.ptr + at, p->received.len - at);
        ck_assert_int_eq(amqp_frame_read(rest, UINT32_MAX, &f, &size, &fault), RC_OK);
        if (f.type == AMQP_FRAME_METHOD && amqp_method_read(f.payload, &m) == RC_OK && m.id == id) {
            count++;
            *(last ? last : &m) = m;
        }
    }
    return count;
}

// `key` names an argument with that value, or is NULL.
static void put_declare(struct peer *p, const char *type, const char *key, int32_t value)
{
    struct buf arguments = {0};
    table_put_text(&arguments, "x-queue-type", type);
    if (key) {
        table_put_i32(&arguments, key, value);
    }
    amqp_send_queue_declare(&p->out, 1,
                            &(struct amqp_queue_declare){
                                .queue = span_str("q"), .durable = true, .arguments = buf_span(&arguments)});
    buf_deinit(&arguments);
}

static void put_publishes_to(struct peer *p, uint16_t channel, const char *key, int count)
{
    struct buf properties = {0};
    content_properties_put(&properties,
                           &(struct content_properties){.flags = PROPERTY_DELIVERY_MODE, .delivery_mode = 2});
    for (int i = 0; i < count; i++) {
        amqp_send_basic_publish(&p->out, channel, &(struct amqp_basic_publish){.routing_key = span_str(key)});
        content_frames_put(&p->out, channel, 131072, buf_span(&properties), span_str("m"));
    }
    buf_deinit(&properties);
}

static void put_publishes(struct peer *p, uint16_t channel, int count)
{
    put_publishes_to(p, channel, "q", count);
}

static void put_get(struct peer *p)
{
    amqp_send_basic_get(&p->out, 1, &(struct amqp_basic_get){.queue = span_str("q")});
}

static struct peer *declare_at(uint32_t node, const char *type, const char *key, int32_t value)
{
    struct peer *p = peer_open_at(node, DIALECT_AMQP09, 0);
    put_declare(p, type, key, value);
    send_and_wait(p, 100);
    ck_assert_int_eq(count_received(p, AMQP_QUEUE_DECLARE_OK_ID, NULL), 1);
    return p;
}

static uint32_t declared_count(const struct peer *p)
{
    struct amqp_method m = {0};
    ck_assert_int_eq(count_received(p, AMQP_QUEUE_DECLARE_OK_ID, &m), 1);
    return m.queue_declare_ok.message_count;
}

START_TEST(a_repeated_declare_asks_no_other_node)
{
    struct peer *p = declare_at((uint32_t)_i, "quorum", NULL, 0);
    put_declare(p, "quorum", NULL, 0);
    send_and_wait(p, SOON_MS);
    pause_others((uint32_t)_i, 2000);
    put_declare(p, "quorum", NULL, 0);
    send_and_wait(p, SOON_MS);
    ck_assert_uint_eq(declared_count(p), 0);

    wait_ms(1200);  // It has lost its majority, and with that its lease.
    put_declare(p, "quorum", NULL, 0);
    send_and_wait(p, 50);
    ck_assert_uint_eq(p->received.len, 0);
}
END_TEST

START_TEST(a_declare_counts_publishes_that_are_not_synced)
{
    const char *type = TYPES[_i % 2];
    struct peer *consumer = declare_at(1, type, NULL, 0);
    amqp_send_basic_qos(&consumer->out, 1, &(struct amqp_basic_qos){.prefetch_count = 3});
    amqp09_put_consume(consumer, "q");
    send_and_wait(consumer, 100);
    struct peer *p = peer_open_at(_i < 2 ? 1 : 2, DIALECT_AMQP09, 0);
    put_publishes(p, 1, 1);
    put_declare(p, type, NULL, 0);
    send_and_wait(p, 20);
    stall_disks();
    put_publishes(p, 1, 7);
    put_declare(p, type, NULL, 0);
    send_and_wait(p, SOON_MS);
    ck_assert_uint_eq(declared_count(p), 5);
}
END_TEST

static struct peer *open_with_channel_max(uint32_t node, uint16_t channel_max)
{
    struct peer *p = peer_connect_to(node, DIALECTS[DIALECT_AMQP09].port);
    buf_bytes(&p->out, amqp_header_091, AMQP_HEADER_BYTES);
    amqp_send_connection_start_ok(
        &p->out, 0,
        &(struct amqp_connection_start_ok){.mechanism = span_str("PLAIN"),
                                           .response = span_of("\0guest\0guest", 12)});
    amqp_send_connection_tune_ok(
        &p->out, 0, &(struct amqp_connection_tune_ok){.channel_max = channel_max, .frame_max = 131072});
    amqp_send_connection_open(&p->out, 0, &(struct amqp_connection_open){.virtual_host = span_str("/")});
    amqp_send_channel_open(&p->out, 1, &(struct amqp_channel_open){});
    peer_flush(p);
    return p;
}

// A worker serves 1,024 sessions in a turn, and the declaring channel's is not among the first.
START_TEST(a_declare_counts_its_publishes_behind_a_crowd_of_channels)
{
    enum { PEERS = 22, CHANNELS = 100 };
    const uint32_t node = (uint32_t)_i;
    declare_at(1, "classic", NULL, 0);
    struct peer *crowd[PEERS];
    for (int i = 0; i < PEERS; i++) {
        crowd[i] = open_with_channel_max(node, CHANNELS);
        amqp09_declare(crowd[i], "other", "classic", 0);
        for (uint16_t channel = 2; channel <= (uint16_t)CHANNELS; channel++) {
            amqp_send_channel_open(&crowd[i]->out, channel, &(struct amqp_channel_open){});
        }
        send_and_wait(crowd[i], 10);
        ck_assert_int_eq(count_received(crowd[i], AMQP_CHANNEL_OPEN_OK_ID, NULL), CHANNELS - 1);
    }
    struct peer *p = peer_open_at(node, DIALECT_AMQP09, 0);
    for (uint32_t round = 1; round <= 5; round++) {
        // The pause makes all of them arrive in one turn.
        ck_assert(world_inject(fixture.world, WORLD_PAUSE, node, 0, SOON_MS * SIM_MS));
        for (int i = 0; i < PEERS; i++) {
            for (uint16_t channel = 1; channel <= (uint16_t)CHANNELS; channel++) {
                put_publishes_to(crowd[i], channel, "other", 1);
            }
            send_and_wait(crowd[i], 0);
        }
        put_publishes(p, 1, 1);
        put_declare(p, "classic", NULL, 0);
        send_and_wait(p, round == 1 ? 200 : 15);
        ck_assert_uint_eq(declared_count(p), round);
    }
}
END_TEST

START_TEST(a_declare_waits_for_publishes_that_a_new_limit_may_drop)
{
    struct peer *p = declare_at(1, "classic", NULL, 0);
    put_publishes(p, 1, 1);
    put_declare(p, "classic", NULL, 0);
    send_and_wait(p, 20);
    world_command(fixture.world, 1, world_request("set_policy", "short", "^q$", "{\"max-length\": 3}", NULL),
                  NULL, NULL);
    wait_ms(200);
    put_publishes(p, 1, 7);
    put_declare(p, "classic", NULL, 0);
    send_and_wait(p, 20);
    ck_assert_uint_eq(declared_count(p), 3);
}
END_TEST

START_TEST(an_empty_get_writes_nothing_and_asks_no_follower)
{
    struct peer *p = declare_at(1, "quorum", NULL, 0);
    for (int i = 0; i < 2;
         i++) {  // The first opens the session through the log, and the second gets a lease.
        put_get(p);
        send_and_wait(p, 20);
    }
    pause_others(1, 200);
    put_get(p);
    send_and_wait(p, SOON_MS);
    ck_assert_int_eq(count_received(p, AMQP_BASIC_GET_EMPTY_ID, NULL), 1);

    wait_ms(60);  // The lease has run out.
    put_get(p);
    send_and_wait(p, 50);
    ck_assert_uint_eq(p->received.len, 0);
}
END_TEST

START_TEST(an_empty_get_through_another_node_writes_nothing)
{
    declare_at(1, "quorum", NULL, 0);
    struct peer *p = peer_open_at(2, DIALECT_AMQP09, 0);
    put_get(p);
    send_and_wait(p, 200);
    stall_disks();
    put_get(p);
    send_and_wait(p, SOON_MS);
    ck_assert_int_eq(count_received(p, AMQP_BASIC_GET_EMPTY_ID, NULL), 1);
}
END_TEST

START_TEST(declares_and_empty_gets_keep_a_queue_from_expiring)
{
    struct peer *p = declare_at(1, "quorum", "x-expires", 300);
    for (int i = 0; i < 100; i++) {
        if (_i == 0) {
            put_get(p);
        } else {
            put_declare(p, "quorum", "x-expires", 300);
        }
        send_and_wait(p, 10);
        ck_assert_uint_eq(world_queue_leader(fixture.world, "/", "q"), 1);
    }
    wait_ms(1000);
    ck_assert_uint_eq(world_queue_leader(fixture.world, "/", "q"), 0);
}
END_TEST

// The second channel's refusal must carry its own number, although its session has had publishes before.
START_TEST(a_channel_that_takes_over_a_session_numbers_its_own_confirms)
{
    struct peer *p = declare_at(1, TYPES[_i], NULL, 0);
    world_command(fixture.world, 1,
                  world_request("set_policy", "short", "^q$",
                                "{\"max-length\": 4, \"overflow\": \"reject-publish\"}", NULL),
                  NULL, NULL);
    wait_ms(200);
    struct amqp_method ack = {0}, nack = {0};
    for (int round = 0; round < 2; round++) {
        amqp_send_channel_open(&p->out, 2, &(struct amqp_channel_open){});
        amqp_send_confirm_select(&p->out, 2, &(struct amqp_confirm_select){});
        put_publishes(p, 2, 3);
        send_and_wait(p, 20);
        ck_assert_int_gt(count_received(p, AMQP_BASIC_ACK_ID, &ack), 0);
        ck_assert_int_eq(count_received(p, AMQP_BASIC_NACK_ID, &nack) > 0, round == 1);
        amqp_send_channel_close(&p->out, 2, &(struct amqp_channel_close){.reply_code = 200});
        send_and_wait(p, 20);
    }
    ck_assert_uint_eq(ack.basic_ack.delivery_tag, _i == 0 ? 1 : 2);  // A quorum queue takes one more.
    ck_assert_uint_eq(nack.basic_nack.delivery_tag, 3);
}
END_TEST

START_TEST(a_second_channel_publishes_without_opening_a_session)
{
    struct peer *consumer = declare_at(1, "classic", NULL, 0);
    amqp09_put_consume(consumer, "q");
    send_and_wait(consumer, 100);
    struct peer *p = peer_open_at(1, DIALECT_AMQP09, 0);
    put_publishes(p, 1, 1);
    amqp_send_channel_close(&p->out, 1, &(struct amqp_channel_close){.reply_code = 200});
    send_and_wait(p, 20);
    stall_disks();
    consumer->received.len = 0;
    amqp_send_channel_open(&p->out, 1, &(struct amqp_channel_open){});
    put_publishes(p, 1, 1);
    send_and_wait(p, SOON_MS);
    ck_assert_int_eq(count_received(consumer, AMQP_BASIC_DELIVER_ID, NULL), 1);
}
END_TEST

START_TEST(a_requeued_message_comes_again_before_the_sync)
{
    struct peer *p = declare_at(1, "classic", NULL, 0);
    put_publishes(p, 1, 1);
    send_and_wait(p, 100);
    amqp09_put_consume(p, "q");
    send_and_wait(p, 2000);
    for (uint64_t tag = 1; tag <= 6; tag++) {
        if (tag == 6) {
            stall_disks();
        }
        amqp_send_basic_nack(&p->out, 1, &(struct amqp_basic_nack){.delivery_tag = tag, .requeue = true});
        send_and_wait(p, SOON_MS);
        ck_assert_int_eq(count_received(p, AMQP_BASIC_DELIVER_ID, NULL), 1);
    }
}
END_TEST

static struct peer *open_beside_a_backlog(const char *type, uint32_t node)
{
    struct peer *publisher = declare_at(1, type, NULL, 0);
    put_publishes(publisher, 1, 200);
    send_and_wait(publisher, 200);
    return peer_open_at(node, DIALECT_AMQP09, 0);
}

// The log must first record that the leader runs ahead, so the disks stall only for the last messages.
START_TEST(one_message_after_another_comes_before_the_sync)
{
    enum { BEFORE = 60, STALLED = 5 };
    const bool gets = _i >= 4;
    struct peer *p = open_beside_a_backlog(TYPES[_i % 2], _i < 2 ? 1 : 2);
    if (!gets) {
        amqp_send_basic_qos(&p->out, 1, &(struct amqp_basic_qos){.prefetch_count = 1});
        amqp09_put_consume(p, "q");
    }
    for (uint64_t tag = 1; tag <= BEFORE + STALLED; tag++) {
        if (gets) {
            put_get(p);
        }
        send_and_wait(p, tag <= BEFORE ? 20 : SOON_MS);
        ck_assert_int_eq(count_received(p, gets ? AMQP_BASIC_GET_OK_ID : AMQP_BASIC_DELIVER_ID, NULL), 1);
        amqp_send_basic_ack(&p->out, 1, &(struct amqp_basic_ack){.delivery_tag = tag});
        if (tag == BEFORE) {
            stall_disks();
        }
    }
}
END_TEST

START_TEST(a_transactional_channel_waits_for_the_sync)
{
    struct peer *p = open_beside_a_backlog(TYPES[_i], 1);
    amqp_send_tx_select(&p->out, 1, &(struct amqp_tx_select){});
    for (int i = 0; i < 20; i++) {
        stall_disks();
        put_get(p);
        send_and_wait(p, 100);
        ck_assert_int_eq(count_received(p, AMQP_BASIC_GET_OK_ID, NULL), 0);
        wait_ms(200);
        ck_assert_int_eq(count_received(p, AMQP_BASIC_GET_OK_ID, NULL), 1);
    }
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("without a sync");
    tcase_add_checked_fixture(tests, set_up, fixture_end);
    tcase_set_timeout(tests, 30);
    tcase_add_loop_test(tests, a_repeated_declare_asks_no_other_node, 1, NODES + 1);
    tcase_add_loop_test(tests, a_declare_counts_publishes_that_are_not_synced, 0, 4);
    tcase_add_loop_test(tests, a_declare_counts_its_publishes_behind_a_crowd_of_channels, 1, 3);
    tcase_add_test(tests, a_declare_waits_for_publishes_that_a_new_limit_may_drop);
    tcase_add_test(tests, an_empty_get_writes_nothing_and_asks_no_follower);
    tcase_add_test(tests, an_empty_get_through_another_node_writes_nothing);
    tcase_add_loop_test(tests, declares_and_empty_gets_keep_a_queue_from_expiring, 0, 2);
    tcase_add_loop_test(tests, a_channel_that_takes_over_a_session_numbers_its_own_confirms, 0, 2);
    tcase_add_test(tests, a_second_channel_publishes_without_opening_a_session);
    tcase_add_test(tests, a_requeued_message_comes_again_before_the_sync);
    tcase_add_loop_test(tests, one_message_after_another_comes_before_the_sync, 0, 6);
    tcase_add_loop_test(tests, a_transactional_channel_waits_for_the_sync, 0, 2);
    return suite_run("without_a_sync", tests);
}
