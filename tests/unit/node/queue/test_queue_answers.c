// SPDX-License-Identifier: Apache-2.0
// links: world
// The answers to queue.declare and to a conditional queue.delete stay true when a node or a disk is slow.
#include "tests/unit/node/publisher_fixture.h"
#include "tests/unit/parts.h"

// The last method of that kind that the client has received, if any.
static bool find_method(const struct peer *p, uint32_t id, struct amqp_method *out)
{
    bool is_found = false;
    struct amqp_frame f;
    struct amqp_frame_fault fault;
    size_t used;
    for (struct span rest = buf_span(&p->received);
         amqp_frame_read(rest, UINT32_MAX, &f, &used, &fault) == RC_OK;
         rest = span_of(rest.ptr + used, rest.len - used)) {
        struct reader r = reader_of(f.payload);
        if (f.type == AMQP_FRAME_METHOD && reader_u32be(&r) == id) {
            is_found = true;
            ck_assert(!out || amqp_method_read(f.payload, out) == RC_OK);
        }
    }
    return is_found;
}

static bool has_method(const struct peer *p, uint32_t id)
{
    return find_method(p, id, NULL);
}

// The queue "q" is led by the first node.
static struct peer *begin_with_queue(const char *type)
{
    fixture_begin(3, "heartbeat = 0\nwarren.hung_worker_timeout = infinity");
    struct peer *admin = peer_open(DIALECT_AMQP09, 0);
    amqp09_declare(admin, "q", type, 0);
    ck_assert_uint_eq(world_queue_leader(fixture.world, "/", "q"), 1);
    return admin;
}

static void begin_with_classic_queue(bool is_replicated)
{
    begin_with_queue("classic");
    if (is_replicated) {
        run(world_request("set_policy", "p", "q", "{\"consensus-engine\": \"raft\"}", NULL));
        wait_ms(10000);
        json_t *answer = ask(1, world_request("list_queues", "members", NULL));
        const json_t *row = json_array_get(json_object_get(answer, "rows"), 0);
        ck_assert_uint_eq(json_array_size(json_array_get(row, 0)), 3);
        json_decref(answer);
    }
}

static struct peer *open_confirmed(uint32_t node)
{
    struct peer *p = peer_open_at(node, DIALECT_AMQP09, 0);
    amqp_send_confirm_select(&p->out, 1, &(struct amqp_confirm_select){});
    peer_flush(p);
    return p;
}

static void put_delete(struct peer *p, bool if_empty)
{
    amqp_send_queue_delete(
        &p->out, 1,
        &(struct amqp_queue_delete){.queue = span_str("q"), .if_empty = if_empty, .if_unused = !if_empty});
}

static void purge(struct peer *p)
{
    amqp_send_queue_purge(&p->out, 1, &(struct amqp_queue_purge){.queue = span_str("q")});
    peer_flush(p);
}

// ---- deleting ----

enum { LOSS_STEPS = 16, LOSS_STEP_MS = 20 };

static void delay_links(uint64_t delay_ms)
{
    const struct world_link link = {
        .bits_per_s = 100000000, .delay_ns = delay_ms * SIM_MS, .queue_ns = 50 * SIM_MS};
    world_set_link(fixture.world, 0, 0, link);
}

static void slow_links(void)
{
    delay_links(LOSS_STEP_MS);
}

// The other nodes' disks delay the deletion of the record, and nothing that the queue does.
static void slow_metadata(void)
{
    ck_assert(world_slow_disk(fixture.world, 2, 2 * SIM_S, 5 * SIM_S));
    ck_assert(world_slow_disk(fixture.world, 3, 2 * SIM_S, 5 * SIM_S));
}

START_TEST(a_message_that_follows_the_check_of_if_empty_is_not_confirmed)
{
    static const char *const types[] = {"classic", "quorum", "stream"};
    begin_with_queue(types[_i / 4]);
    struct peer *deleter = peer_open_at(_i % 2 ? 2 : 1, DIALECT_AMQP09, 0),
                *publisher = open_confirmed(_i % 4 / 2 ? 3 : 1);
    slow_metadata();
    put_delete(deleter, true);
    peer_flush(deleter);
    wait_ms(200);
    amqp09_publish(publisher, "q", 10);
    ck_assert(!has_method(deleter, AMQP_QUEUE_DELETE_OK_ID));
    wait_ms(10000);
    ck_assert(has_method(deleter, AMQP_QUEUE_DELETE_OK_ID));
    ck_assert(has_method(publisher, AMQP_BASIC_NACK_ID) && !has_method(publisher, AMQP_BASIC_ACK_ID));
    fixture_end();
}
END_TEST

START_TEST(a_consumer_that_follows_the_check_of_if_unused_is_not_started)
{
    struct peer *admin = begin_with_queue("classic"), *consumer = peer_open_at(_i ? 2 : 1, DIALECT_AMQP09, 0);
    amqp09_publish(admin, "q", 10);
    slow_metadata();
    put_delete(admin, false);
    peer_flush(admin);
    wait_ms(200);
    amqp09_put_consume(consumer, "q");
    peer_flush(consumer);
    wait_ms(10000);
    ck_assert(has_method(admin, AMQP_QUEUE_DELETE_OK_ID));
    ck_assert(has_method(consumer, AMQP_CHANNEL_CLOSE_ID) && !has_method(consumer, AMQP_BASIC_CONSUME_OK_ID));
    fixture_end();
}
END_TEST

START_TEST(a_message_that_is_being_synced_keeps_its_queue_and_holds_nothing_up)
{
    struct peer *admin = begin_with_queue("classic"), *publisher = open_confirmed(1);
    ck_assert(world_slow_disk(fixture.world, 1, 500 * SIM_MS, 2 * SIM_S));
    amqp09_publish(publisher, "q", 10);
    put_delete(admin, true);
    peer_flush(admin);
    wait_ms(4000);
    struct amqp_method m;
    ck_assert(find_method(admin, AMQP_CHANNEL_CLOSE_ID, &m) && m.channel_close.reply_code == 406);
    amqp09_publish(publisher, "q", 10);
    ck_assert_int_eq(messages_in("q"), 2);
    fixture_end();
}
END_TEST

static uint16_t closing_code(const struct peer *p)
{
    struct amqp_method m;
    if (find_method(p, AMQP_CONNECTION_CLOSE_ID, &m)) {
        return m.connection_close.reply_code;
    }
    return find_method(p, AMQP_CHANNEL_CLOSE_ID, &m) ? m.channel_close.reply_code : 0;
}

// In the first runs, the node has not yet noticed the cut.
START_TEST(a_deletion_on_a_node_that_is_cut_off_holds_nothing_up)
{
    begin_with_queue("classic");
    struct peer *deleter = peer_open(DIALECT_AMQP09, 0), *publisher = open_confirmed(1),
                *consumer = peer_open(DIALECT_AMQP09, 0);
    ck_assert(world_inject(fixture.world, WORLD_CUT_OFF, 1, 0, 60 * SIM_S));
    wait_ms(_i / 2 ? 10000 : 200);
    put_delete(deleter, _i % 2);
    peer_flush(deleter);
    wait_ms(4000);
    amqp09_publish(publisher, "q", 10);
    amqp09_put_consume(consumer, "q");
    peer_flush(consumer);
    wait_ms(1000);  // Any request waits so long for a majority before the node goes on without one.
    ck_assert(has_method(publisher, AMQP_BASIC_ACK_ID) && has_method(consumer, AMQP_BASIC_DELIVER_ID));
    wait_ms(60000);
    ck_assert_uint_ne(closing_code(deleter), 0);
    ck_assert_int_eq(messages_in("q"), 1);
    fixture_end();
}
END_TEST

START_TEST(a_node_that_is_cut_off_still_says_which_condition_fails)
{
    struct peer *admin = begin_with_queue("classic");
    amqp09_publish(admin, "q", 10);
    ck_assert(world_inject(fixture.world, WORLD_CUT_OFF, 1, 0, 30 * SIM_S));
    wait_ms(10000);
    put_delete(admin, true);
    peer_flush(admin);
    wait_ms(2000);
    ck_assert_uint_eq(closing_code(admin), 406);
    wait_ms(30000);
    fixture_end();
}
END_TEST

// The queue's disk takes longer to store the decision than the deletion waits for it.
START_TEST(a_deletion_that_has_timed_out_is_completed_by_its_queue)
{
    begin_with_queue("classic");
    struct peer *deleter = peer_open_at(_i ? 2 : 1, DIALECT_AMQP09, 0);
    ck_assert(world_inject(fixture.world, WORLD_DISK_STALL, 1, 0, 13 * SIM_S));
    put_delete(deleter, true);
    peer_flush(deleter);
    wait_ms(12000);
    ck_assert_uint_eq(closing_code(deleter), 404);
    wait_ms(8000);
    ck_assert_int_eq(messages_in("q"), -1);
    fixture_end();
}
END_TEST

// The queue has decided, and its node is cut off before the record is gone. It may also restart then.
START_TEST(a_deleted_queue_refuses_at_once_until_its_record_can_be_removed)
{
    begin_with_queue("classic");
    struct peer *deleter = peer_open(DIALECT_AMQP09, 0);
    put_delete(deleter, true);
    slow_links();
    peer_flush(deleter);
    wait_ms(10);
    ck_assert(world_inject(fixture.world, WORLD_CUT_OFF, 1, 0, 90 * SIM_S));
    wait_ms(15000);
    ck_assert_uint_eq(closing_code(deleter), 541);
    if (_i > 0) {
        ck_assert(world_inject(fixture.world, _i == 1 ? WORLD_POWER_CUT : WORLD_RESTART, 1, 0, SIM_S));
        wait_ms(45000);
    } else {
        struct peer *publisher = open_confirmed(1);
        for (int i = 0; i < 20; i++) {
            wait_ms(2000);
            publisher->received.len = 0;
            amqp09_publish(publisher, "q", 10);
            ck_assert(has_method(publisher, AMQP_BASIC_NACK_ID));
        }
    }
    wait_ms(50000);
    ck_assert_int_eq(messages_in("q"), -1);
    fixture_end();
}
END_TEST

// The deleting node is cut off while the queue stores its decision, so it never learns of it.
START_TEST(a_queue_does_not_wait_for_a_deleting_node_that_has_not_got_its_answer)
{
    struct peer *admin = begin_with_queue("classic");
    const uint32_t node = _i % 2 ? 3 : 2;
    struct peer *deleter = peer_open_at(node, DIALECT_AMQP09, 0), *publisher = open_confirmed(1);
    ck_assert(world_slow_disk(fixture.world, 1, 500 * SIM_MS, 500 * SIM_MS));
    put_delete(deleter, _i / 2);
    peer_flush(deleter);
    wait_ms(200);
    ck_assert(world_inject(fixture.world, WORLD_CUT_OFF, node, 0, 40 * SIM_S));
    amqp09_publish(publisher, "q", 10);
    wait_ms(1000);
    ck_assert(has_method(publisher, AMQP_BASIC_NACK_ID));
    amqp09_declare(admin, "q", "classic", 0);  // It waits for the record to go, and makes a new queue.
    wait_ms(8000);
    amqp09_publish(publisher, "q", 10);
    ck_assert(has_method(publisher, AMQP_BASIC_ACK_ID));
    wait_ms(50000);
    ck_assert_int_eq(messages_in("q"), 1);
    fixture_end();
}
END_TEST

// Each step of the deletion takes 40 ms on these links, so the node is lost during every one of them. A
// paused node goes on later with what it had learned before.
START_TEST(a_queue_goes_on_soon_whenever_its_deleting_node_is_lost)
{
    begin_with_classic_queue(_i / LOSS_STEPS >= 2);
    struct peer *deleter = peer_open_at(2, DIALECT_AMQP09, 0), *publisher = open_confirmed(1);
    slow_links();
    put_delete(deleter, true);
    peer_flush(deleter);
    wait_ms(_i % LOSS_STEPS * LOSS_STEP_MS);
    const bool is_paused = _i / LOSS_STEPS % 2;
    ck_assert(world_inject(fixture.world, is_paused ? WORLD_PAUSE : WORLD_CUT_OFF, 2, 0,
                           is_paused ? 4500 * SIM_MS : 10 * SIM_S));
    amqp09_publish(publisher, "q", 10);
    wait_ms(200);
    const bool is_confirmed = has_method(publisher, AMQP_BASIC_ACK_ID);
    ck_assert(is_confirmed || has_method(publisher, AMQP_BASIC_NACK_ID));
    wait_ms(3800);
    const bool was_deleted = world_queue_leader(fixture.world, "/", "q") == 0;
    ck_assert(was_deleted || is_confirmed);
    wait_ms(20000);
    if (!was_deleted) {
        ck_assert_uint_ne(closing_code(deleter), 0);
        ck_assert_int_eq(messages_in("q"), 1);
    }
    fixture_end();
}
END_TEST

// The queue's node loses its majority during every step of a deletion, which it runs itself or for another.
START_TEST(a_queue_whose_node_is_cut_off_during_its_deletion_answers_soon_and_truly)
{
    begin_with_queue("classic");
    struct peer *deleter = peer_open_at(1 + _i / LOSS_STEPS % 2, DIALECT_AMQP09, 0),
                *publisher = open_confirmed(1), *consumer = peer_open(DIALECT_AMQP09, 0);
    slow_links();
    put_delete(deleter, _i / LOSS_STEPS < 2);
    peer_flush(deleter);
    wait_ms(_i % LOSS_STEPS * LOSS_STEP_MS);
    ck_assert(world_inject(fixture.world, WORLD_CUT_OFF, 1, 0, 40 * SIM_S));
    amqp09_publish(publisher, "q", 10);
    amqp09_put_consume(consumer, "q");
    peer_flush(consumer);
    wait_ms(2500);  // Any request may wait for a majority for a while before the node goes on without one.
    const bool is_consumed = has_method(consumer, AMQP_BASIC_CONSUME_OK_ID);
    ck_assert(has_method(publisher, AMQP_BASIC_ACK_ID) || has_method(publisher, AMQP_BASIC_NACK_ID));
    ck_assert(is_consumed || closing_code(consumer) == 404);
    wait_ms(50000);
    ck_assert_int_eq(messages_in("q"), is_consumed ? 1 : -1);
    ck_assert(!is_consumed || closing_code(deleter) != 0);
    fixture_end();
}
END_TEST

// The leader of a replicated queue dies during every step. A consumer comes as soon as it has.
START_TEST(a_deletion_stays_true_across_an_election)
{
    begin_with_classic_queue(true);
    struct peer *deleter = peer_open_at(2, DIALECT_AMQP09, 0), *consumer = peer_open_at(3, DIALECT_AMQP09, 0);
    amqp09_publish(deleter, "q", 10);
    slow_links();
    put_delete(deleter, false);
    peer_flush(deleter);
    wait_ms(_i % LOSS_STEPS * LOSS_STEP_MS);
    ck_assert(world_inject(fixture.world, _i < LOSS_STEPS ? WORLD_KILL : WORLD_CUT_OFF, 1, 0, 20 * SIM_S));
    amqp09_put_consume(consumer, "q");
    peer_flush(consumer);
    wait_ms(40000);
    struct amqp_method m;
    if (find_method(deleter, AMQP_QUEUE_DELETE_OK_ID, &m)) {
        ck_assert_uint_eq(m.queue_delete_ok.message_count, 1);
        ck_assert(closing_code(consumer) == 404 && !has_method(consumer, AMQP_BASIC_CONSUME_OK_ID));
        ck_assert_int_eq(messages_in("q"), -1);
    } else {
        ck_assert_uint_eq(closing_code(deleter), 406);
        ck_assert(has_method(consumer, AMQP_BASIC_DELIVER_ID));
        ck_assert_int_eq(messages_in("q"), 1);
    }
    fixture_end();
}
END_TEST

static void publish_mandatory(struct peer *p)
{
    struct buf properties = {0};
    content_properties_put(&properties,
                           &(struct content_properties){.flags = PROPERTY_DELIVERY_MODE, .delivery_mode = 2});
    amqp_send_basic_publish(&p->out, 1,
                            &(struct amqp_basic_publish){.routing_key = span_str("q"), .mandatory = true});
    content_frames_put(&p->out, 1, 131072, buf_span(&properties), span_str("m"));
    peer_flush(p);
    buf_deinit(&properties);
}

// A message that was confirmed and not returned has kept its queue from being deleted as empty.
static void expect_true_answers(const struct peer *deleter, const struct peer *publisher)
{
    const bool is_confirmed = has_method(publisher, AMQP_BASIC_ACK_ID);
    ck_assert(is_confirmed || has_method(publisher, AMQP_BASIC_NACK_ID));
    if (is_confirmed && !has_method(publisher, AMQP_BASIC_RETURN_ID)) {
        ck_assert_int_eq(messages_in("q"), 1);
    }
    ck_assert(has_method(deleter, AMQP_QUEUE_DELETE_OK_ID) || closing_code(deleter) != 0);
    ck_assert(!has_method(deleter, AMQP_QUEUE_DELETE_OK_ID) || messages_in("q") == -1);
}

enum { RACE_STEPS = 24 };

// In the second half, the node that deletes is cut off when the message is sent.
START_TEST(a_publish_that_races_with_if_empty_is_kept_or_refused)
{
    const bool is_cut_off = _i / RACE_STEPS / 2;
    begin_with_queue(_i / RACE_STEPS % 2 ? "stream" : "quorum");
    struct peer *deleter = peer_open_at(2, DIALECT_AMQP09, 0), *publisher = open_confirmed(3);
    slow_links();
    put_delete(deleter, true);
    world_socket_send(deleter->socket, buf_span(&deleter->out));
    wait_ms((uint64_t)(_i % RACE_STEPS) * LOSS_STEP_MS / 2);
    ck_assert(!is_cut_off || world_inject(fixture.world, WORLD_CUT_OFF, 2, 0, 5 * SIM_S));
    publish_mandatory(publisher);
    wait_ms(30000);
    json_t *answer = ask(1, world_request("list_queues", "messages", NULL));
    const json_t *row = json_array_get(json_object_get(answer, "rows"), 0);
    const bool is_stored =
        has_method(publisher, AMQP_BASIC_ACK_ID) && !has_method(publisher, AMQP_BASIC_RETURN_ID);
    ck_assert(has_method(publisher, AMQP_BASIC_ACK_ID) || has_method(publisher, AMQP_BASIC_NACK_ID));
    ck_assert_int_eq(json_integer_value(json_array_get(row, 0)), is_stored);
    ck_assert(is_cut_off || has_method(deleter, AMQP_QUEUE_DELETE_OK_ID) == !is_stored);
    json_decref(answer);
    fixture_end();
}
END_TEST

// The leader is lost during every step, and so may never tell the publisher's node that it has decided.
START_TEST(a_publish_is_not_confirmed_if_the_leader_is_lost_after_deciding)
{
    begin_with_classic_queue(_i / LOSS_STEPS % 2);
    struct peer *deleter = peer_open_at(2, DIALECT_AMQP09, 0), *publisher = open_confirmed(3);
    slow_links();
    put_delete(deleter, true);
    peer_flush(deleter);
    wait_ms(_i % LOSS_STEPS * LOSS_STEP_MS);
    ck_assert(
        world_inject(fixture.world, _i / LOSS_STEPS < 2 ? WORLD_CUT_OFF : WORLD_KILL, 1, 0, 20 * SIM_S));
    publish_mandatory(publisher);
    wait_ms(40000);
    expect_true_answers(deleter, publisher);
    fixture_end();
}
END_TEST

// Some message is always on its way when the record goes. In the second run, the deleting node is cut off
// before it has its answer, so the leader removes the record.
START_TEST(a_publish_is_not_confirmed_if_the_removal_of_the_record_overtakes_it)
{
    begin_with_queue("classic");
    struct peer *deleter = peer_open_at(2, DIALECT_AMQP09, 0), *publisher = open_confirmed(3);
    slow_links();
    ck_assert(world_slow_disk(fixture.world, 1, 500 * SIM_MS, 500 * SIM_MS));
    put_delete(deleter, true);
    peer_flush(deleter);
    wait_ms(300);
    ck_assert(_i == 0 || world_inject(fixture.world, WORLD_CUT_OFF, 2, 0, 10 * SIM_S));
    for (int n = 0; n < 1000 && !has_method(publisher, AMQP_BASIC_RETURN_ID); n++) {
        ck_assert(!has_method(publisher, AMQP_BASIC_ACK_ID));
        publisher->received.len = 0;
        publish_mandatory(publisher);
        wait_ms(7);
    }
    ck_assert(has_method(publisher, AMQP_BASIC_RETURN_ID));
    wait_ms(15000);
    fixture_end();
}
END_TEST

// The publisher's node is far from the leader of the metadata. So it still routes to the queue while the
// queue's node, which is near, answers without a replica.
START_TEST(a_publish_is_not_confirmed_if_the_queue_is_gone_before_its_node_knows)
{
    fixture_begin(3, "queue_leader_locator = client-local");
    const uint32_t leader = world_metadata_leader(fixture.world), home = leader % 3 + 1, far = home % 3 + 1;
    struct peer *deleter = peer_open_at(home, DIALECT_AMQP09, 0), *publisher = open_confirmed(far);
    amqp09_declare(deleter, "q", "classic", 0);
    world_set_link(fixture.world, far, leader,
                   (struct world_link){.bits_per_s = 100000000, .delay_ns = 150 * SIM_MS, .queue_ns = SIM_S});
    put_delete(deleter, true);
    peer_flush(deleter);
    while (world_queue_leader(fixture.world, "/", "q") != 0) {
        wait_ms(1);
    }
    for (int n = 0; n < 1000 && !has_method(publisher, AMQP_BASIC_RETURN_ID); n++) {
        ck_assert(!has_method(publisher, AMQP_BASIC_ACK_ID));
        publisher->received.len = 0;
        publish_mandatory(publisher);
    }
    ck_assert(has_method(publisher, AMQP_BASIC_RETURN_ID));
    wait_ms(15000);
    ck_assert(has_method(deleter, AMQP_QUEUE_DELETE_OK_ID));
    fixture_end();
}
END_TEST

// Writes enough metadata for its log to be replaced by a snapshot.
static void outgrow_metadata_log(void)
{
    enum { VALUE_BYTES = 500000, WRITES = 48 };
    char *value = mem_zalloc(VALUE_BYTES + 1);
    for (int i = 0; i < WRITES; i++) {
        memset(value, 'a' + i % 2, VALUE_BYTES);
        value[0] = value[VALUE_BYTES - 1] = '"';
        run(world_request("set_global_parameter", "filler", value, NULL));
    }
    free(value);
}

// The publisher's node never sees the command that removes the record. In the second run, it finds another
// queue of that name.
START_TEST(a_publish_is_not_confirmed_if_its_node_learns_of_the_deletion_from_a_snapshot)
{
    begin_with_classic_queue(true);
    struct peer *deleter = peer_open(DIALECT_AMQP09, 0), *publisher = open_confirmed(3);
    ck_assert(world_inject(fixture.world, WORLD_CUT_OFF, 3, 0, 5 * SIM_S));
    publish_mandatory(publisher);
    put_delete(deleter, true);
    peer_flush(deleter);
    wait_ms(3000);
    ck_assert(has_method(deleter, AMQP_QUEUE_DELETE_OK_ID));
    if (_i > 0) {
        amqp09_declare(deleter, "q", "classic", 0);
    }
    outgrow_metadata_log();
    ck_assert_uint_ne(world_node_faults(fixture.world, 3), 0);
    ck_assert(!has_method(publisher, AMQP_BASIC_NACK_ID));
    wait_ms(30000);
    ck_assert(has_method(publisher, AMQP_BASIC_NACK_ID) && !has_method(publisher, AMQP_BASIC_ACK_ID));
    fixture_end();
}
END_TEST

// The deletion begins during every step of a change to Raft, or back, and a message follows it closely.
START_TEST(a_deletion_stays_true_across_a_change_of_engine)
{
    const bool is_replicated = _i / LOSS_STEPS % 2;
    begin_with_classic_queue(is_replicated);
    struct peer *deleter = peer_open_at(2, DIALECT_AMQP09, 0), *publisher = open_confirmed(3);
    slow_links();
    static json_t *answer;
    world_command(fixture.world, 1,
                  is_replicated
                      ? world_request("clear_policy", "p", NULL)
                      : world_request("set_policy", "p", "q", "{\"consensus-engine\": \"raft\"}", NULL),
                  keep_answer, &answer);
    wait_ms(_i % LOSS_STEPS * 2 * LOSS_STEP_MS);
    put_delete(deleter, true);
    peer_flush(deleter);
    wait_ms(_i / LOSS_STEPS < 2 ? 4 * LOSS_STEP_MS : 7 * LOSS_STEP_MS);
    publish_mandatory(publisher);
    wait_ms(20000);
    json_decref(answer);
    ck_assert(has_method(deleter, AMQP_QUEUE_DELETE_OK_ID) || closing_code(deleter) == 406);
    expect_true_answers(deleter, publisher);
    fixture_end();
}
END_TEST

// Its leader would remove the record too, but only after seconds.
START_TEST(a_deletion_is_answered_as_soon_as_its_queue_has_decided)
{
    begin_with_classic_queue(_i / 2);
    struct peer *deleter = peer_open_at(1 + _i % 2, DIALECT_AMQP09, 0);
    put_delete(deleter, true);
    peer_flush(deleter);
    wait_ms(500);
    ck_assert(has_method(deleter, AMQP_QUEUE_DELETE_OK_ID));
    fixture_end();
}
END_TEST

// The message arrives after the counts that are taken in advance. In the second run, the question is always
// repeated before its answer comes.
START_TEST(a_refusal_by_the_queue_reaches_another_node)
{
    struct peer *admin = begin_with_queue("classic"), *deleter = peer_open_at(2, DIALECT_AMQP09, 0);
    const uint64_t delay_ms = _i ? 550 : 200;
    delay_links(delay_ms);
    wait_ms(10000);
    put_delete(deleter, true);
    peer_flush(deleter);
    wait_ms(delay_ms * 7 / 2);
    amqp09_publish(admin, "q", 10);
    wait_ms(20000);
    ck_assert_uint_eq(closing_code(deleter), 406);
    ck_assert_int_eq(messages_in("q"), 1);
    fixture_end();
}
END_TEST

// The question is repeated before its first answer comes. A message arrives after the counts that are taken
// in advance, and is purged before, between or after the attempts.
START_TEST(a_refusal_is_not_reported_while_a_later_attempt_may_delete_the_queue)
{
    struct peer *admin = begin_with_queue("classic"), *deleter = peer_open_at(2, DIALECT_AMQP09, 0);
    delay_links(400);
    wait_ms(10000);
    put_delete(deleter, true);
    peer_flush(deleter);
    wait_ms(1400);
    amqp09_publish(admin, "q", 10);
    wait_ms(400 * (uint64_t)_i);
    purge(admin);
    wait_ms(20000);
    const bool is_deleted = has_method(deleter, AMQP_QUEUE_DELETE_OK_ID);
    ck_assert(is_deleted || closing_code(deleter) == 406);
    ck_assert_int_eq(messages_in("q"), is_deleted ? -1 : 0);
    fixture_end();
}
END_TEST

// As in RabbitMQ, a quorum queue refuses the conditions, and a stream ignores them.
START_TEST(a_condition_that_fails_holds_up_no_quorum_queue_and_no_stream)
{
    begin_with_queue(_i ? "stream" : "quorum");
    struct peer *deleter = peer_open_at(2, DIALECT_AMQP09, 0), *publisher = open_confirmed(1);
    amqp09_publish(publisher, "q", 10);
    put_delete(deleter, true);
    peer_flush(deleter);
    wait_ms(200);
    ck_assert_uint_eq(closing_code(deleter), 406);
    publisher->received.len = 0;
    amqp09_publish(publisher, "q", 10);
    wait_ms(200);
    ck_assert(has_method(publisher, AMQP_BASIC_ACK_ID));
    ck_assert_int_eq(messages_in("q"), 2);
    fixture_end();
}
END_TEST

START_TEST(a_deletion_succeeds_although_its_decision_takes_seconds_to_store)
{
    begin_with_queue("classic");
    struct peer *deleter = peer_open_at(2, DIALECT_AMQP09, 0);
    ck_assert(world_slow_disk(fixture.world, 1, 3 * SIM_S, 2 * SIM_S));
    put_delete(deleter, true);
    peer_flush(deleter);
    wait_ms(10000);
    ck_assert(has_method(deleter, AMQP_QUEUE_DELETE_OK_ID));
    fixture_end();
}
END_TEST

// ---- publishing over HTTP ----

static void check_refusal(uint32_t node, const char *key, const char *reason)
{
    json_t *request = world_request("publish_message", NULL);
    json_object_set_new(request, "caller", json_pack("{s:s}", "user", "guest"));
    json_object_set_new(request, "body",
                        json_sprintf("{\"exchange\": \"\", \"routing_key\": \"%s\", \"payload\": \"\", "
                                     "\"payload_encoding\": \"string\"}",
                                     key));
    json_t *answer = answer_of(node, request);
    const char *error = json_string_value(json_object_get(answer, "error"));
    ck_assert_msg(error && strstr(error, reason), "the error is: %s", error);
    ck_assert_int_eq(json_integer_value(json_object_get(answer, "exit")), 65);
    json_decref(answer);
}

START_TEST(a_node_that_is_cut_off_says_why_it_refuses_a_publish)
{
    begin_with_queue(_i == 1 ? "classic" : "quorum");
    ck_assert(world_inject(fixture.world, WORLD_CUT_OFF, 2, 0, 40 * SIM_S));
    wait_ms(10000);
    check_refusal(2, _i == 0 ? "other" : "q", _i == 0 ? "no route" : "queue 'q' is unavailable");
    wait_ms(40000);
    fixture_end();
}
END_TEST

// ---- declaring ----

static void declare_passively(struct peer *p)
{
    amqp_send_queue_declare(&p->out, 1,
                            &(struct amqp_queue_declare){.queue = span_str("q"), .passive = true});
    peer_flush(p);
}

START_TEST(a_declaration_waits_for_the_counts_of_a_frozen_leader)
{
    amqp09_publish(begin_with_queue(_i == 0 ? "classic" : "quorum"), "q", 10);
    struct peer *p = peer_open_at(2, DIALECT_AMQP09, 0);
    ck_assert(world_inject(fixture.world, WORLD_PAUSE, 1, 0, 9 * SIM_S));
    wait_ms(_i == 0 ? 4000 : 0);
    declare_passively(p);
    wait_ms(12000);
    struct amqp_method m;
    ck_assert(find_method(p, AMQP_QUEUE_DECLARE_OK_ID, &m));
    ck_assert_uint_eq(m.queue_declare_ok.message_count, 1);
    fixture_end();
}
END_TEST

START_TEST(a_declaration_fails_if_a_running_node_never_gives_the_counts)
{
    amqp09_publish(begin_with_queue("classic"), "q", 10);
    struct peer *p = peer_open_at(2, DIALECT_AMQP09, 0);
    ck_assert(world_stop_worker(fixture.world, 1, 0, 100 * SIM_S));
    declare_passively(p);
    wait_ms(90000);
    ck_assert(has_method(p, AMQP_CHANNEL_CLOSE_ID) && !has_method(p, AMQP_QUEUE_DECLARE_OK_ID));
    wait_ms(20000);
    fixture_end();
}
END_TEST

int main(void)
{
    Suite *suite = suite_create("queue_answers");
    TCase *quick = add_part(suite, "quick", 30), *rest = add_long_part(suite, "rest", 30);
    tcase_add_loop_test(quick, a_message_that_follows_the_check_of_if_empty_is_not_confirmed, 0, 12);
    add_sweep(quick, rest, a_publish_that_races_with_if_empty_is_kept_or_refused, 4 * RACE_STEPS, 5);
    tcase_add_loop_test(quick, a_consumer_that_follows_the_check_of_if_unused_is_not_started, 0, 2);
    tcase_add_test(quick, a_message_that_is_being_synced_keeps_its_queue_and_holds_nothing_up);
    tcase_add_loop_test(quick, a_deletion_on_a_node_that_is_cut_off_holds_nothing_up, 0, 4);
    tcase_add_test(quick, a_node_that_is_cut_off_still_says_which_condition_fails);
    tcase_add_loop_test(quick, a_deletion_that_has_timed_out_is_completed_by_its_queue, 0, 2);
    tcase_add_loop_test(quick, a_deleted_queue_refuses_at_once_until_its_record_can_be_removed, 0, 3);
    tcase_add_loop_test(quick, a_queue_does_not_wait_for_a_deleting_node_that_has_not_got_its_answer, 0, 4);
    add_sweep(quick, rest, a_queue_goes_on_soon_whenever_its_deleting_node_is_lost, 4 * LOSS_STEPS, 5);
    add_sweep(quick, rest, a_queue_whose_node_is_cut_off_during_its_deletion_answers_soon_and_truly,
              4 * LOSS_STEPS, 5);
    add_sweep(quick, rest, a_deletion_stays_true_across_an_election, 2 * LOSS_STEPS, 5);
    add_sweep(quick, rest, a_publish_is_not_confirmed_if_the_leader_is_lost_after_deciding, 4 * LOSS_STEPS,
              5);
    tcase_add_loop_test(quick, a_publish_is_not_confirmed_if_the_removal_of_the_record_overtakes_it, 0, 2);
    tcase_add_test(quick, a_publish_is_not_confirmed_if_the_queue_is_gone_before_its_node_knows);
    tcase_add_loop_test(rest, a_publish_is_not_confirmed_if_its_node_learns_of_the_deletion_from_a_snapshot,
                        0, 2);
    add_sweep(quick, rest, a_deletion_stays_true_across_a_change_of_engine, 4 * LOSS_STEPS, 5);
    tcase_add_loop_test(quick, a_deletion_is_answered_as_soon_as_its_queue_has_decided, 0, 4);
    tcase_add_loop_test(quick, a_refusal_by_the_queue_reaches_another_node, 0, 2);
    tcase_add_loop_test(quick, a_refusal_is_not_reported_while_a_later_attempt_may_delete_the_queue, 0, 8);
    tcase_add_loop_test(quick, a_condition_that_fails_holds_up_no_quorum_queue_and_no_stream, 0, 2);
    tcase_add_test(quick, a_deletion_succeeds_although_its_decision_takes_seconds_to_store);
    tcase_add_loop_test(quick, a_node_that_is_cut_off_says_why_it_refuses_a_publish, 0, 3);
    tcase_add_loop_test(quick, a_declaration_waits_for_the_counts_of_a_frozen_leader, 0, 2);
    tcase_add_test(quick, a_declaration_fails_if_a_running_node_never_gives_the_counts);
    return run_parts(suite);
}
