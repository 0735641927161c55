// SPDX-License-Identifier: Apache-2.0
// links: node/session node/message proto/amqp09 node/base
// Two session services on different nodes, joined by a link that the test can break: direct replies and
// limits.
#include "consensus/host/net.h"
#include "node/session/publisher.h"
#include "tests/unit/node/amqp09_stub_queues.h"
#include "tests/unit/suite.h"
#include <check.h>

struct side {
    struct net net;
    struct session_service *service;
    uint32_t node_id;
};

static struct side sides[2];
static struct {
    bool is_down;
    uint32_t full_after;          // If not 0, the lane is full after this many frames.
    uint32_t frames, lost_frame;  // The frame with this number, from 1, is lost.
} wire;
static struct buf delivered;
static uint32_t deliveries;

static enum rc send_frame(struct net *n, uint32_t node, enum net_lane lane, enum frame_type type,
                          struct span envelope, const struct iovec *raw, int raw_count, bool raw_crc)
{
    ck_assert(lane == LANE_SESSION && raw_count <= 1 && raw_crc == (type == FRAME_COURIER));
    ck_assert_uint_le(envelope.len, FRAME_ENVELOPE_MAX);
    if (wire.is_down) {
        return RC_NOT_CONNECTED;
    }
    if (wire.full_after != 0 && wire.frames == wire.full_after) {
        return RC_FULL;
    }
    if (++wire.frames != wire.lost_frame) {
        const struct frame f = {.type = (uint16_t)type,
                                .envelope = envelope,
                                .raw = raw_count ? span_of(raw->iov_base, raw->iov_len) : span_of(NULL, 0)};
        session_service_receive(sides[node - 1].service, container_of(n, struct side, net)->node_id, &f);
    }
    return RC_OK;
}

static bool is_connected(struct net *n, uint32_t node, enum net_lane lane)
{
    (void)n;
    (void)node;
    (void)lane;
    return !wire.is_down;
}

static size_t queued(struct net *n, uint32_t node, enum net_lane lane)
{
    (void)n;
    (void)node;
    (void)lane;
    return 0;
}

static struct session_service *own_service(void *ctx, uint32_t worker)
{
    (void)worker;
    return ((struct side *)ctx)->service;
}

static void setup(void)
{
    stub_init();
    stub.nodes_count = 2;
    for (uint32_t i = 0; i < 2; i++) {
        stub.nodes[i].node_id = sides[i].node_id = i + 1;
        sides[i].net = (struct net){.send = send_frame, .is_connected = is_connected, .queued = queued};
        struct session_service_config config = stub_sessions_config();
        config.cluster.node_id = i + 1;
        config.cluster.net = &sides[i].net;
        config.cluster.peer = own_service;
        config.cluster.ctx = &sides[i];
        sides[i].service = session_service_create(&config);
    }
}

static void setup_new_layout(void)
{
}

static void teardown(void)
{
    stub_sessions_destroy(sides[0].service);
    stub_sessions_destroy(sides[1].service);
    buf_deinit(&delivered);
    stub_deinit();
}

static void pass_ms(uint64_t ms)
{
    for (uint64_t passed = 0; passed < ms; passed += 100) {
        stub.now_ns += 100000000;
        session_service_turn(sides[0].service);
        session_service_turn(sides[1].service);
        stub_run_posts();
    }
}

// Returns whether the vhost could be opened. If not, the session has been ended.
static bool connect_to(struct session *session, int side)
{
    static const struct session_protocol protocol = {.name = "test"};
    struct session_error error;
    session_init(session, sides[side].service, &protocol, &(struct client_peer){0});
    ck_assert_int_eq(session_login(session, span_str("PLAIN"), span_of("\0u\0secret", 9)), LOGIN_OK);
    if (session_open(session, span_str("/"), &error)) {
        return true;
    }
    ck_assert_uint_eq(error.code, 530);
    session_deinit(session);
    return false;
}

// ---- direct replies -----------------------------------------------------------------------------

static bool deliver(struct reply_consumer *c, const struct queue_message *m)
{
    (void)c;
    deliveries++;
    buf_span_bytes(&delivered, m->body);
    return true;
}

static void reply(const char *address, struct span body)
{
    struct publisher *p =
        publisher_create(sides[1].service, &(struct publisher_config){.vhost = span_str("/")});
    const struct client_message in = {
        .routing_key = span_str(address), .properties = span_of(stub_no_properties, 2), .body = body};
    struct publication m;
    struct publish_result result;
    struct session_error error;
    ck_assert(publication_prepare(sides[1].service, &in, &m, &error));
    ck_assert_int_eq(publisher_publish(p, &m, &result, &error), PUBLISH_OK);
    ck_assert_uint_eq(result.routed, 1);
    publisher_destroy(p);
}

START_TEST(a_reply_with_a_lost_part_is_dropped_and_the_next_arrives_whole)
{
    struct session session;
    ck_assert(connect_to(&session, 0));
    struct reply_consumer consumer = {.session = &session, .deliver = deliver};
    reply_consumer_add(&consumer);
    static uint8_t body[300000];  // Three frames.
    for (size_t i = 0; i < sizeof(body); i++) {
        body[i] = (uint8_t)(i % 251);
    }
    wire.lost_frame = (uint32_t)_i;
    reply(consumer.address, span_of(body, sizeof(body) - 1));
    reply(consumer.address, span_of(body, sizeof(body)));
    pass_ms(100);
    ck_assert_uint_eq(deliveries, 1);
    ck_assert(span_equal(buf_span(&delivered), span_of(body, sizeof(body))));
    reply_consumer_remove(&consumer);
    session_deinit(&session);
}
END_TEST

START_TEST(a_reply_that_has_begun_to_leave_survives_a_full_lane_and_a_new_connection)
{
    struct session session;
    ck_assert(connect_to(&session, 0));
    struct reply_consumer consumer = {.session = &session, .deliver = deliver};
    reply_consumer_add(&consumer);
    static const uint8_t body[300000] = {1, [200000] = 2};
    wire.full_after = 1;
    wire.lost_frame = (uint32_t)_i;
    reply(consumer.address, span_of(body, sizeof(body)));
    pass_ms(100);
    if (wire.lost_frame != 0) {
        session_service_lane_reset(sides[1].service, 1);
    }
    wire.full_after = 0;
    pass_ms(200);
    ck_assert(span_equal(buf_span(&delivered), span_of(body, sizeof(body))));
    ck_assert_uint_eq(session_service_next(sides[1].service), UINT64_MAX);
    reply_consumer_remove(&consumer);
    session_deinit(&session);
}
END_TEST

START_TEST(a_reply_waits_for_a_link_but_not_for_ever)
{
    struct session session;
    ck_assert(connect_to(&session, 0));
    struct reply_consumer consumer = {.session = &session, .deliver = deliver};
    reply_consumer_add(&consumer);
    wire.is_down = true;
    reply(consumer.address, span_str("old"));
    pass_ms(4000);
    reply(consumer.address, span_str("new"));
    pass_ms(2000);
    wire.is_down = false;
    pass_ms(200);
    ck_assert(span_equal(buf_span(&delivered), span_str("new")));
    ck_assert_uint_eq(session_service_next(sides[1].service), UINT64_MAX);
    reply_consumer_remove(&consumer);
    session_deinit(&session);
}
END_TEST

static void probed(void *ctx, bool exists)
{
    *(int *)ctx = exists;
}

START_TEST(an_address_on_an_unreachable_node_counts_as_gone)
{
    struct session session, asking;
    ck_assert(connect_to(&session, 0) && connect_to(&asking, 1));
    struct reply_consumer consumer = {.session = &session, .deliver = deliver};
    reply_consumer_add(&consumer);
    wire.is_down = _i == 0;
    int answer = -1;
    reply_probe(&asking, span_str(consumer.address), probed, &answer);
    pass_ms(3100);
    ck_assert_int_eq(answer, _i);
    reply_consumer_remove(&consumer);
    session_deinit(&session);
    session_deinit(&asking);
}
END_TEST

// ---- limits -------------------------------------------------------------------------------------

START_TEST(a_connection_limit_counts_all_nodes_that_are_heard_from)
{
    struct session first, second;
    ck_assert(connect_to(&first, 0));
    *(_i == 0 ? &stub.user_max_connections : &stub.vhost.max_connections) = 1;  // After the first connected.
    stub.access_version++;
    pass_ms(100);
    ck_assert(!connect_to(&second, 0));
    ck_assert(!connect_to(&second, 1));
    pass_ms(20000);
    ck_assert(!connect_to(&second, 1));
    session_deinit(&first);
    pass_ms(100);
    ck_assert(connect_to(&second, 1));
    pass_ms(100);
    ck_assert(!connect_to(&first, 0));
    wire.is_down = true;
    pass_ms(5100);
    ck_assert(connect_to(&first, 0));
    session_deinit(&first);
    session_deinit(&second);
}
END_TEST

static TCase *tests(const char *name)
{
    TCase *c = tcase_create(name);
    tcase_add_checked_fixture(c, setup, teardown);
    tcase_add_loop_test(c, a_reply_with_a_lost_part_is_dropped_and_the_next_arrives_whole, 1, 4);
    tcase_add_loop_test(c, a_reply_that_has_begun_to_leave_survives_a_full_lane_and_a_new_connection, 0, 2);
    tcase_add_test(c, a_reply_waits_for_a_link_but_not_for_ever);
    tcase_add_loop_test(c, an_address_on_an_unreachable_node_counts_as_gone, 0, 2);
    tcase_add_loop_test(c, a_connection_limit_counts_all_nodes_that_are_heard_from, 0, 2);
    return c;
}

int main(void)
{
    TCase *new_layout = tests("new layout");
    tcase_add_checked_fixture(new_layout, setup_new_layout, NULL);
    return suite_run("session_cluster", tests("layout of 0.2.0")) | suite_run("session_cluster", new_layout);
}
