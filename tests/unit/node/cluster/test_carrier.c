// SPDX-License-Identifier: Apache-2.0
// links: node/session node/queue/fifo node/base consensus consensus/raft consensus/solo consensus/wal
// The carrier's frames: good ones, damaged ones, the bounds of reassembly, and their turns at a full lane.
// test_queue_lane.c has runs, and test_session_cluster.c has packets that wait for a link.
#include "tests/unit/node/cluster/carrier_services.h"
#include "tests/unit/suite.h"

static struct buf envelope;

static void teardown(void)
{
    services_stop();
    buf_deinit(&envelope);
}

static uint64_t bad_frames(void)
{
    return services.lanes.carrier.bad_frames + services.streams->carrier.bad_frames +
           stub.sessions->courier.carrier.bad_frames;
}

static uint64_t charged(void)
{
    return services.budget.accounts[BUDGET_PARTIAL].used;
}

static void receive_example(int example)
{
    envelope.len = 0;
    const enum frame_type type = example_frame(example, &envelope);
    services_receive(type, 3, buf_span(&envelope), span_str(EXAMPLE_RAW));
}

// Returns whether the frame was accepted.
static bool receive(enum frame_type type, const Cluster__CarrierFrame *e, size_t raw_bytes)
{
    static const uint8_t zeros[1000];
    const uint64_t before = bad_frames();
    envelope.len = 0;
    example_pack(e, &envelope);
    services_receive(type, 0, buf_span(&envelope), span_of(zeros, raw_bytes));
    return bad_frames() == before;
}

// ---- good frames ----

START_TEST(a_query_of_a_stream_is_answered)
{
    receive_example(EXAMPLE_STREAM);
    const struct span sent = buf_span(&services.sent_envelope);
    ck_assert_int_eq(services.sent_type, FRAME_STREAM);
    Cluster__CarrierFrame *e = cluster__carrier_frame__unpack(NULL, sent.len, sent.ptr);
    ck_assert(e->stream->kind == PACKET_ANSWER && e->stream->to_worker == 3 && e->stream->round == 19);
    cluster__carrier_frame__free_unpacked(e, NULL);
}
END_TEST

START_TEST(a_reply_arrives_whole)
{
    receive_example(EXAMPLE_REPLY);
    ck_assert(span_equal(buf_span(&services.delivered), span_str("rk|props|body")));
}
END_TEST

// ---- damage ----

START_TEST(no_prefix_of_an_envelope_is_delivered_as_the_packet)
{
    const enum frame_type type = example_frame(_i, &envelope);
    for (size_t len = 0; len < envelope.len; len++) {
        services_receive(type, 0, span_of(envelope.ptr, len), span_str(EXAMPLE_RAW));
        ck_assert_uint_eq(services.deliveries, 0);
        ck_assert(type > FRAME_STREAM || services.sent_type == 0);
    }
    ck_assert_uint_gt(bad_frames(), 0);
}
END_TEST

// In service the frame's checksum stops these. They stand for a faulty peer.
START_TEST(good_frames_still_work_after_every_flipped_bit)
{
    struct buf flipped = {0};
    const enum frame_type type = example_frame(_i, &flipped);
    for (size_t bit = 0; bit < 8 * flipped.len; bit++) {
        flipped.ptr[bit / 8] ^= (uint8_t)(1 << bit % 8);
        services_receive(type, 3, buf_span(&flipped), span_str(EXAMPLE_RAW));
        flipped.ptr[bit / 8] ^= (uint8_t)(1 << bit % 8);
        const uint32_t deliveries = services.deliveries;
        receive_example(EXAMPLE_REPLY);
        ck_assert_uint_eq(services.deliveries, deliveries + 1);
        services.sent_type = 0;
        receive_example(EXAMPLE_STREAM);
        ck_assert_int_eq(services.sent_type, FRAME_STREAM);
    }
    buf_deinit(&flipped);
}
END_TEST

// ---- limits ----

START_TEST(the_fields_of_heads_have_limits)
{
    static uint8_t name[UINT8_MAX + 1];
    const uint32_t over = (uint32_t)_i;
    Cluster__CarrierFrame e = CLUSTER__CARRIER_FRAME__INIT;
    ck_assert(!receive(FRAME_STREAM, &e, 0) && !receive(FRAME_COURIER, &e, 0));
    for (int field = 0; field < 5; field++) {
        Cluster__StreamHead s = CLUSTER__STREAM_HEAD__INIT;
        uint32_t *const bytes[] = {&s.from_worker, &s.kind, &s.outcome, &s.flag, &s.to_worker};
        *bytes[field] = (field == 0 ? FRAME_WORKERS_MAX - 1 : UINT8_MAX) + over;
        e.stream = &s;
        ck_assert(receive(FRAME_STREAM, &e, 0) == !over);
        e.stream = NULL;
    }
    for (int field = 0; field < 4; field++) {
        Cluster__CourierHead c = CLUSTER__COURIER_HEAD__INIT;
        c.key = (ProtobufCBinaryData){field == 0 ? REPLY_KEY_BYTES + over : 0, name};
        c.vhost = (ProtobufCBinaryData){field == 1 ? UINT8_MAX + over : 0, name};
        c.routing_key = (ProtobufCBinaryData){field == 2 ? UINT8_MAX + over : 0, name};
        c.properties_bytes = field == 3 ? 10 + over : 0;
        e.courier = &c;
        ck_assert(receive(FRAME_COURIER, &e, 10) == !over);
        e.courier = NULL;
    }
}
END_TEST

START_TEST(what_has_arrived_of_a_packet_is_charged_until_it_ends)
{
    Cluster__CourierHead head = CLUSTER__COURIER_HEAD__INIT;
    Cluster__CarrierFrame e = CLUSTER__CARRIER_FRAME__INIT;
    e.courier = &head;
    e.total = stub.sessions->courier.carrier.service->arriving_bytes_max + 1;
    ck_assert(!receive(FRAME_COURIER, &e, 1000));
    ck_assert_uint_eq(charged(), 0);
    e.total--;
    ck_assert(receive(FRAME_COURIER, &e, 1000));
    ck_assert_uint_eq(charged(), 1000);
    e.total = 1500;
    ck_assert(receive(FRAME_COURIER, &e, 500));  // It replaces the first.
    ck_assert_uint_eq(charged(), 500);
    if (_i == 0) {
        session_service_node_gone(stub.sessions, 2);
    } else {
        e.offset = 498 + (uint64_t)_i;
        ck_assert(receive(FRAME_COURIER, &e, 1000) == (e.offset == 500));
    }
    ck_assert_uint_eq(charged(), 0);
}
END_TEST

// The sender's frame goes to its own carrier, which stands for the receiver's.
START_TEST(what_has_arrived_is_freed_when_the_sender_has_a_new_connection)
{
    struct carrier *c = &stub.sessions->courier.carrier;
    Cluster__CourierHead head = CLUSTER__COURIER_HEAD__INIT;
    struct buf payload = {0};
    const size_t size = c->service->part_bytes + (size_t)_i;
    memset(buf_extend(&payload, size), 0, size);
    ck_assert(courier_send(stub.sessions, 2, 0, &head, &payload));
    courier_turn(stub.sessions, 0);
    Cluster__CarrierFrame e = CLUSTER__CARRIER_FRAME__INIT;
    e.courier = &head;
    e.total = 1500;
    ck_assert(receive(FRAME_COURIER, &e, 1000));

    services.sent_type = 0;
    session_service_lane_reset(stub.sessions, 2);
    courier_turn(stub.sessions, 0);
    if (_i == 0) {  // Nothing was sent in parts.
        ck_assert_int_eq(services.sent_type, 0);
        return;
    }
    ck_assert_int_eq(services.sent_type, FRAME_COURIER);
    envelope.len = 0;
    buf_span_bytes(&envelope, buf_span(&services.sent_envelope));
    services_receive(FRAME_COURIER, 0, buf_span(&envelope), span_of(NULL, 0));
    ck_assert_uint_eq(charged(), 0);
    ck_assert_uint_eq(bad_frames(), 0);
}
END_TEST

static bool keep_everything(struct carrier *c, struct assembly *bytes)
{
    return true;
}

START_TEST(runs_are_bounded_in_number_and_in_bytes)
{
    struct carrier_service small = *services.lanes.carrier.service;
    small.arriving_bytes_max = 1000;
    small.receive_run = keep_everything;
    const struct carrier_service *real = services.lanes.carrier.service;
    services.lanes.carrier.service = &small;
    Cluster__CarrierFrame e = CLUSTER__CARRIER_FRAME__INIT;
    e.version = QUEUE_WIRE_VERSION;
    for (e.run = 1; e.run <= CARRIER_RUNS_MAX + 1; e.run++) {
        ck_assert(receive(FRAME_SESSION_FIRST, &e, 1) == (e.run <= CARRIER_RUNS_MAX));
    }
    ck_assert_uint_eq(charged(), CARRIER_RUNS_MAX);
    for (uint64_t run = 1; run <= 3; run++) {
        e.run = UINT64_C(1) << 32 | run;  // A new connection, which ends the runs of the old one.
        ck_assert(receive(FRAME_SESSION_FIRST, &e, run < 3 ? 1000 : 1) == (run < 3));
    }
    ck_assert_uint_eq(charged(), 2000);
    if (_i == 0) {
        carrier_node_gone(&services.lanes.carrier, 2);
    } else {
        Cluster__CarrierFrame notice = CLUSTER__CARRIER_FRAME__INIT;
        notice.version = QUEUE_WIRE_VERSION;
        notice.abandons_parts = true;
        ck_assert(receive(FRAME_SESSION_FIRST, &notice, 0));
    }
    ck_assert_uint_eq(charged(), 0);
    ck_assert(receive(FRAME_SESSION_FIRST, &e, 1000));
    e.offset = 1000;
    ck_assert(!receive(FRAME_SESSION_FIRST, &e, 1));
    ck_assert_uint_eq(charged(), 0);
    services.lanes.carrier.service = real;
}
END_TEST

// ---- a full lane ----

enum { FRAME_HEAD = 40, LARGE_PARTS = 4 };

static struct {
    uint64_t taken;
    size_t queued;
} narrow;

static enum rc narrow_send(struct net *n, uint32_t node, enum net_lane lane, enum frame_type type,
                           struct span envelope_bytes, const struct iovec *raw, int raw_count, bool raw_crc)
{
    narrow.queued += FRAME_HEAD;
    for (int i = 0; i < raw_count; i++) {
        narrow.queued += raw[i].iov_len;
    }
    return RC_OK;
}

static size_t narrow_queued(struct net *n, uint32_t node, enum net_lane lane)
{
    return narrow.queued;
}

static struct net_progress narrow_progress(struct net *n, uint32_t node, enum net_lane lane)
{
    return (struct net_progress){.taken = narrow.taken, .burst = NET_BURST_MIN};
}

static void narrow_await_progress(struct net *n, uint32_t node, enum net_lane lane)
{
}

static void narrow_start(void)
{
    narrow.taken = narrow.queued = 0;
    services.net.send = narrow_send;
    services.net.queued = narrow_queued;
    services.net.progress = narrow_progress;
    services.net.await_progress = narrow_await_progress;
}

// The socket takes all that waits, and another worker adds `others` bytes. Returns what this one then adds.
static size_t narrow_turn(size_t others)
{
    narrow.taken += narrow.queued;
    narrow.queued = others;
    stream_links_flush(services.streams);
    return narrow.queued - others;
}

static void queue_packet(uint64_t stream, size_t bytes)
{
    static const uint8_t zeros[LARGE_PARTS * NET_BURST_MIN];
    const struct stream_head_wire head = {.kind = PACKET_PUBLISH, .stream = stream};
    packet_send(services.streams, (struct stream_address){.node = 2},
                packet_of_bytes(&head, span_of(zeros, bytes)));
}

START_TEST(small_packets_that_pass_do_not_take_the_turns_of_a_large_one)
{
    narrow_start();
    queue_packet(1, (size_t)LARGE_PARTS * NET_BURST_MIN);
    narrow_turn(NET_BURST_MIN);  // From now on the lane is known to be full, so small packets pass.
    for (int turn = 1; turn < LARGE_PARTS; turn++) {
        queue_packet(2, 0);
        queue_packet(3, 0);
        ck_assert_uint_eq(narrow_turn(NET_BURST_MIN), 3 * FRAME_HEAD + NET_BURST_MIN);
    }
    ck_assert(!carrier_has_unsent(&services.streams->carrier));
}
END_TEST

// In the second run nobody else uses the lane.
START_TEST(a_turn_of_small_packets_carries_between_half_a_burst_and_a_burst)
{
    enum { BYTES = 100 };
    narrow_start();
    for (int i = 0; i < 1000; i++) {
        queue_packet(1, BYTES);
    }
    for (int turn = 0; turn < 3; turn++) {
        const size_t added = narrow_turn(_i == 0 ? NET_BURST_MIN : 0);
        ck_assert_uint_ge(added, NET_BURST_MIN / 2);
        ck_assert_uint_lt(added, NET_BURST_MIN + FRAME_HEAD + BYTES);
        stream_links_flush(services.streams);  // Asking again gains nothing.
        ck_assert_uint_eq(narrow.queued, added + (_i == 0 ? NET_BURST_MIN : 0));
    }
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("carrier");
    tcase_set_timeout(tests, 60);
    tcase_add_checked_fixture(tests, services_start, teardown);
    tcase_add_test(tests, a_query_of_a_stream_is_answered);
    tcase_add_test(tests, a_reply_arrives_whole);
    tcase_add_loop_test(tests, no_prefix_of_an_envelope_is_delivered_as_the_packet, 0, EXAMPLES);
    tcase_add_loop_test(tests, good_frames_still_work_after_every_flipped_bit, 0, EXAMPLES);
    tcase_add_loop_test(tests, the_fields_of_heads_have_limits, 0, 2);
    tcase_add_loop_test(tests, what_has_arrived_of_a_packet_is_charged_until_it_ends, 0, 4);
    tcase_add_loop_test(tests, what_has_arrived_is_freed_when_the_sender_has_a_new_connection, 0, 2);
    tcase_add_loop_test(tests, runs_are_bounded_in_number_and_in_bytes, 0, 2);
    tcase_add_test(tests, small_packets_that_pass_do_not_take_the_turns_of_a_large_one);
    tcase_add_loop_test(tests, a_turn_of_small_packets_carries_between_half_a_burst_and_a_burst, 0, 2);
    return suite_run("carrier", tests);
}
