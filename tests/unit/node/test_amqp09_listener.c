// SPDX-License-Identifier: Apache-2.0
// links: node/protocol/amqp09 node/session node/message proto/amqp09 node/base node/net
// The sockets: accepting, one write per turn, closing so that the peer sees everything, being held back.
#include "node/base/units.h"
#include "node/net/client_socket.h"
#include "node/net/listener.h"
#include "node/net/socket_pool.h"
#include "node/protocol/amqp09/listener.h"
#include "tests/unit/node/amqp09_client.h"
#include "tests/unit/node/amqp09_stub_queues.h"
#include "tests/unit/suite.h"
#include <arpa/inet.h>
#include <check.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

// ---- fixture ------------------------------------------------------------------------------------

static uv_loop_t loop;
static uv_idle_t keep_awake;  // The test polls: the loop must never wait.
static struct amqp09 *service;
static struct net_listener *listener;
static struct socket_pool *pool;
static struct quota quota = {.max = 100};
static const struct endpoint endpoint = {.protocol = &amqp09_protocol,
                                         .address = "127.0.0.1:0",
                                         .options = {.backlog = 16, .is_nodelay = true},
                                         .sockets = &quota,
                                         .connections = &quota};
static struct buf error;
static int fd;  // The client's socket.
static struct buf received;
static uint16_t heartbeat_s;

static void idle(uv_idle_t *handle)
{
    (void)handle;
}

static void on_accepted(void *ctx, const struct endpoint *e, int accepted)
{
    socket_pool_adopt(pool, e, accepted);
}

static void setup(void)
{
    stub_init();
    stub_queue_add("q");
    struct amqp09_config config = client_config();
    service = stub_amqp_create(&config);
    uv_loop_init(&loop);
    uv_idle_init(&loop, &keep_awake);
    uv_idle_start(&keep_awake, idle);
    pool = socket_pool_create(&loop, &stub_clock);
    socket_pool_serve(pool, &amqp09_protocol, service);
    ck_assert_int_eq(net_listener_open(&loop, &endpoint, on_accepted, NULL, &listener, &error), RC_OK);
    buf_init(&received);
}

static void run_turn(void)
{
    uv_run(&loop, UV_RUN_NOWAIT);
    stub_turn_begin(service);
    stub_turn_end(service);
    (void)socket_pool_flush(pool);  // The wish for another turn: the test takes turns anyway.
}

static void teardown(void)
{
    close(fd);
    net_listener_close(listener);
    socket_pool_destroy(pool);
    uv_close((uv_handle_t *)&keep_awake, NULL);
    while (uv_run(&loop, UV_RUN_DEFAULT) != 0) {
    }
    ck_assert_int_eq(uv_loop_close(&loop), 0);
    stub_amqp_destroy(service);
    stub_deinit();
    buf_deinit(&received);
}

static void dial(void)
{
    fd = socket(AF_INET, SOCK_STREAM, 0);
    struct sockaddr_in to = {.sin_family = AF_INET,
                             .sin_port = htons(net_listener_port(listener)),
                             .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    ck_assert_int_eq(connect(fd, (struct sockaddr *)&to, sizeof(to)), 0);
    ck_assert_int_eq(fcntl(fd, F_SETFL, O_NONBLOCK), 0);
}

// Sends all, with turns in between; false once `turns` have passed without the socket taking anything.
static bool send_all(struct span bytes, int turns)
{
    size_t at = 0;
    for (int left = turns; at < bytes.len && left > 0; left--) {
        ssize_t n = send(fd, bytes.ptr + at, bytes.len - at, MSG_NOSIGNAL);
        if (n > 0) {
            at += (size_t)n;
            left = turns;
        }
        run_turn();
    }
    return at == bytes.len;
}

// Takes turns until `want` bytes have come or the server has closed (true then if at_end).
static bool receive(size_t want, bool *at_end)
{
    for (int i = 0; i < 2000000; i++) {
        uint8_t bytes[65536];
        ssize_t n = recv(fd, bytes, sizeof(bytes), 0);
        if (n > 0) {
            buf_bytes(&received, bytes, (size_t)n);
        }
        *at_end = n == 0 || (n < 0 && errno != EAGAIN);
        if (received.len >= want || *at_end) {
            return received.len >= want;
        }
        run_turn();
    }
    return false;
}

static struct buf greeting(void)
{
    struct buf in = {0};
    buf_bytes(&in, amqp_header_091, AMQP_HEADER_BYTES);
    amqp_send_connection_start_ok(&in, 0,
                                  &(struct amqp_connection_start_ok){.mechanism = span_str("PLAIN"),
                                                                     .response = span_of("\0u\0secret", 9)});
    amqp_send_connection_tune_ok(
        &in, 0, &(struct amqp_connection_tune_ok){.channel_max = 10, .frame_max = 131072, .heartbeat = heartbeat_s});
    amqp_send_connection_open(&in, 0, &(struct amqp_connection_open){.virtual_host = span_str("/")});
    amqp_send_channel_open(&in, 1, &(struct amqp_channel_open){});
    return in;
}

// Ids of all methods received.
static uint32_t last_method(void)
{
    struct span rest = buf_span(&received);
    uint32_t id = 0;
    while (rest.len > 0) {
        struct amqp_frame f;
        struct amqp_frame_fault fault;
        struct amqp_method m;
        size_t used;
        ck_assert_int_eq(amqp_frame_read(rest, UINT32_MAX, &f, &used, &fault), RC_OK);
        if (f.type == AMQP_FRAME_METHOD && amqp_method_read(f.payload, &m) == RC_OK) {
            id = m.id;
        }
        rest = span_of(rest.ptr + used, rest.len - used);
    }
    return id;
}

// ---- tests --------------------------------------------------------------------------------------

START_TEST(a_client_logs_in_publishes_and_closes_with_everything_answered)
{
    dial();
    struct buf in = greeting();
    amqp_send_basic_publish(&in, 1, &(struct amqp_basic_publish){.routing_key = span_str("q")});
    content_frames_put(&in, 1, 131072, span_of(stub_no_properties, 2), span_str("hello"));
    amqp_send_connection_close(&in, 0, &(struct amqp_connection_close){.reply_code = 200});
    // Bytes behind the close are still unread when we close: they must not reset the connection.
    buf_bytes(&in, "trailing", 8);
    ck_assert(send_all(buf_span(&in), 1000));
    ck_assert_int_eq(shutdown(fd, SHUT_WR), 0);
    bool at_end;
    receive(SIZE_MAX, &at_end);
    ck_assert(at_end);
    ck_assert_uint_eq(last_method(), AMQP_CONNECTION_CLOSE_OK_ID);
    ck_assert_uint_eq(stub.service.published, 1);
    close(fd);
    dial();  // Others are served afterwards.
    buf_deinit(&in);
}
END_TEST

START_TEST(a_wrong_header_gets_its_answer_and_the_end)
{
    dial();
    ck_assert(send_all(span_str("GET / HTTP/1.1\r\nHost: x\r\n\r\n"), 1000));
    bool at_end;
    ck_assert(receive(8, &at_end));
    ck_assert_mem_eq(received.ptr, amqp_header_sasl, 8);
    receive(SIZE_MAX, &at_end);
    ck_assert(at_end);
    ck_assert_uint_eq(received.len, 8);
}
END_TEST

START_TEST(a_peer_that_goes_away_leaves_nothing_behind)
{
    dial();
    struct buf in = greeting();
    ck_assert(send_all(buf_span(&in), 1000));
    for (int i = 0; i < 1000 && session_count(stub.sessions) == 0; i++) {
        run_turn();
    }
    ck_assert_uint_eq(session_count(stub.sessions), 1);
    close(fd);
    for (int i = 0; i < 100000 && session_count(stub.sessions) > 0; i++) {
        run_turn();
    }
    ck_assert_uint_eq(session_count(stub.sessions), 0);
    dial();
    buf_deinit(&in);
}
END_TEST

START_TEST(a_full_queue_holds_the_client_back_and_loses_nothing)
{
    dial();
    stub.service.full_after = 10;
    struct buf in = greeting();
    ck_assert(send_all(buf_span(&in), 1000));
    in.len = 0;
    static uint8_t body[100000];
    enum { MESSAGES = 400 };
    for (int i = 0; i < MESSAGES; i++) {
        amqp_send_basic_publish(&in, 1, &(struct amqp_basic_publish){.routing_key = span_str("q")});
        content_frames_put(&in, 1, 131072, span_of(stub_no_properties, 2), span_of(body, sizeof(body)));
    }
    // 40 MB do not fit into the sockets' buffers: the client is stopped.
    size_t at = 0;
    for (int idle_turns = 0; idle_turns < 2000 && at < in.len; idle_turns++) {
        ssize_t n = send(fd, in.ptr + at, in.len - at, MSG_NOSIGNAL);
        if (n > 0) {
            at += (size_t)n;
            idle_turns = 0;
        }
        run_turn();
    }
    ck_assert_uint_lt(at, in.len);
    struct queue_session *s = stub_session("q");
    ck_assert_uint_eq(s->published, 10);
    struct amqp09_client *c = list_entry(service->connections.next, struct amqp09_client, link);
    ck_assert_uint_le(c->conn.in.len, LIMIT_CONNECTION_READ_BYTES + 131072 + 8);
    stub.service.full_after = 0;
    s->is_full = false;
    s->cb->writable(s->ctx, s);
    ck_assert(send_all(span_of(in.ptr + at, in.len - at), 100000));
    for (int i = 0; i < 100000 && s->published < MESSAGES; i++) {
        run_turn();
    }
    ck_assert_uint_eq(s->published, MESSAGES);
    buf_deinit(&in);
}
END_TEST

START_TEST(large_deliveries_pass_a_slow_socket_whole)
{
    dial();
    struct buf in = greeting();
    amqp_send_basic_consume(
        &in, 1,
        &(struct amqp_basic_consume){.queue = span_str("q"), .consumer_tag = span_str("ct"), .no_ack = true});
    ck_assert(send_all(buf_span(&in), 1000));
    for (int i = 0; i < 1000 && !stub_session("q"); i++) {
        run_turn();
    }
    struct queue_session *s = stub_session("q");
    s->cb->consume_done(s->ctx, s, 1, RC_OK);
    static char body[8 << 20];
    memset(body, 'x', sizeof(body) - 1);
    stub_deliver("q", 1, 1, body);
    ck_assert(s->is_paused);
    bool at_end;
    ck_assert(receive(sizeof(body), &at_end));
    for (int i = 0; i < 1000 && s->taken == 0; i++) {
        run_turn();
    }
    ck_assert_uint_eq(s->taken, sizeof(body) - 1);
    ck_assert(!s->is_paused);
    buf_deinit(&in);
}
END_TEST

static void read_without_flush(struct span bytes)
{
    ck_assert_int_eq(send(fd, bytes.ptr, bytes.len, MSG_NOSIGNAL), (ssize_t)bytes.len);
    ck_assert_int_eq(poll(&(struct pollfd){.fd = pool->epoll, .events = POLLIN}, 1, -1), 1);
    uv_run(&loop, UV_RUN_NOWAIT);
    stub_turn_begin(service);
}

enum { SHORT_DELIVERY, LONG_DELIVERY, DELIVERY_BEHIND_REPLY, EARLY_CASES };

START_TEST(only_a_short_delivery_leaves_before_the_end_of_the_turn)
{
    dial();
    struct buf in = greeting();
    amqp_send_basic_consume(&in, 1, &(struct amqp_basic_consume){.queue = span_str("q"), .consumer_tag = span_str("ct")});
    ck_assert(send_all(buf_span(&in), 1000));
    while (!stub_session("q")) {
        run_turn();
    }
    struct queue_session *s = stub_session("q");
    s->cb->consume_done(s->ctx, s, 1, RC_OK);
    stub_deliver("q", 1, 1, "first");
    while (!list_is_empty(&pool->to_flush)) {
        run_turn();
    }

    in.len = 0;
    amqp_send_basic_ack(&in, 1, &(struct amqp_basic_ack){.delivery_tag = 1});
    if (_i == DELIVERY_BEHIND_REPLY) {
        amqp_send_channel_open(&in, 2, &(struct amqp_channel_open){});
    }
    read_without_flush(buf_span(&in));
    char body[20000] = "";
    memset(body, 'x', _i == LONG_DELIVERY ? sizeof(body) - 1 : 1000);
    stub_deliver("q", 1, 2, body);
    const struct client_socket *served = list_entry(pool->sockets.next, struct client_socket, link);
    ck_assert(served->protocol->has_output(served->connection));
    socket_pool_answer_early(pool);
    ck_assert(served->protocol->has_output(served->connection) == (_i != SHORT_DELIVERY));
    bool at_end;
    ck_assert(receive(strlen(body), &at_end));
    buf_deinit(&in);
}
END_TEST

START_TEST(addresses_that_are_none_are_refused)
{
    dial();
    static const char *const bad[] = {"", "5672", "127.0.0.1:", "no such host:1", "127.0.0.1:notaport"};
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
        const struct endpoint e = {.protocol = &amqp09_protocol, .address = bad[i]};
        ck_assert_int_eq(net_listener_probe(&e, &error), RC_INVALID);
    }
}
END_TEST

static bool is_heard;

static void on_other(uv_poll_t *poll, int status, int events)
{
    (void)poll;
    is_heard = status == 0 && (events & UV_READABLE);
}

// The number of its socket belongs to whoever opens something next, on this loop or in another thread.
START_TEST(a_listener_that_has_stopped_lets_its_number_go_for_good)
{
    dial();
    const int unused = dup(fd);
    close(unused);
    net_listener_close(listener);
    int pair[2];
    ck_assert_int_eq(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair), 0);
    ck_assert_int_lt(pair[0], unused);  // It is the listener's.
    uv_poll_t other;
    uv_poll_init(&loop, &other, pair[0]);
    uv_poll_start(&other, UV_READABLE, on_other);
    run_turn();
    ck_assert_int_eq(net_listener_open(&loop, &endpoint, on_accepted, NULL, &listener, &error), RC_OK);  // For the turns and the end.
    ck_assert_int_eq(write(pair[1], "x", 1), 1);
    is_heard = false;
    for (int i = 0; i < 10 && !is_heard; i++) {
        run_turn();
    }
    ck_assert(is_heard);
    uv_close((uv_handle_t *)&other, NULL);
    run_turn();
    close(pair[0]);
    close(pair[1]);
}
END_TEST

// An orderly close would wait in the kernel behind the deliveries, and the client's socket would stay open.
START_TEST(a_silent_consumer_with_unread_output_gets_a_reset)
{
    heartbeat_s = 10;
    dial();
    struct buf in = greeting();
    amqp_send_basic_consume(&in, 1, &(struct amqp_basic_consume){.queue = span_str("q"), .consumer_tag = span_str("ct")});
    ck_assert(send_all(buf_span(&in), 1000));
    for (int i = 0; i < 100000 && stub.service.sessions_count == 0; i++) {
        run_turn();
    }
    static char body[600001];
    memset(body, 'z', sizeof(body) - 1);
    for (uint64_t number = 1; number <= 10; number++) {
        stub_deliver("q", 1, number, body);
    }
    for (int i = 0; i < 1000 && !list_is_empty(&service->connections); i++) {
        stub.now_ns += 100000000;
        connection_tick(&list_entry(service->connections.next, struct amqp09_client, link)->conn);
        run_turn();
    }
    ck_assert(list_is_empty(&service->connections));
    struct pollfd reset = {.fd = fd};
    ck_assert_int_eq(poll(&reset, 1, 2000), 1);
    ck_assert(reset.revents & POLLERR);
    buf_deinit(&in);
}
END_TEST

START_TEST(many_sockets_that_end_together_are_closed_in_several_turns)
{
    enum { CLIENTS = 300, PER_TURN = 256 };
    static struct quota many = {.max = CLIENTS};
    static const struct endpoint crowded = {
        .protocol = &amqp09_protocol, .sockets = &many, .connections = &many};
    int clients[CLIENTS];
    for (int i = 0; i < CLIENTS; i++) {
        int pair[2];
        ck_assert_int_eq(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair), 0);
        clients[i] = pair[0];
        socket_pool_adopt(pool, &crowded, pair[1]);
    }
    run_turn();
    list_each(item, &pool->sockets)
    {
        client_socket_close(list_entry(item, struct client_socket, link), true);
    }
    for (int turn = 0; turn < 2; turn++) {
        ck_assert_uint_eq(socket_pool_flush(pool), turn == 0 ? 0 : UINT64_MAX);
        int closed = 0;
        for (int i = 0; i < CLIENTS; i++) {
            char byte;
            closed += recv(clients[i], &byte, 1, 0) == 0;
        }
        ck_assert_int_eq(closed, turn == 0 ? PER_TURN : CLIENTS);
    }
    for (int i = 0; i < CLIENTS; i++) {
        close(clients[i]);
    }
    dial();
}
END_TEST

enum { CROWD = 300, READS_PER_TURN = 256 };

static struct connection *connection_at(struct list *item)
{
    return &list_entry(item, struct amqp09_client, link)->conn;
}

static int open_connections(void)
{
    int count = 0;
    list_each(item, &service->connections)
    {
        count += connection_at(item)->state == CONNECTION_OPEN && connection_at(item)->frames >= 4;
    }
    return count;
}

static void log_crowd_in(int clients[CROWD])
{
    static struct quota many = {.max = 2 * CROWD};
    static const struct endpoint crowded = {
        .protocol = &amqp09_protocol, .sockets = &many, .connections = &many};
    struct buf in = greeting();
    for (int i = 0; i < CROWD; i++) {
        int pair[2];
        ck_assert_int_eq(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair), 0);
        clients[i] = pair[0];
        socket_pool_adopt(pool, &crowded, pair[1]);
        ck_assert_int_eq(send(clients[i], in.ptr, in.len, 0), (ssize_t)in.len);
    }
    for (int i = 0; i < 20; i++) {
        run_turn();
    }
    ck_assert_int_eq(open_connections(), CROWD);
    buf_deinit(&in);
}

static void send_heartbeats(const int clients[CROWD])
{
    static const uint8_t HEARTBEAT[] = {8, 0, 0, 0, 0, 0, 0, 0xce};
    for (int i = 0; i < CROWD; i++) {
        ck_assert_int_eq(send(clients[i], HEARTBEAT, sizeof(HEARTBEAT), MSG_NOSIGNAL), sizeof(HEARTBEAT));
    }
}

static void close_crowd(const int clients[CROWD])
{
    for (int i = 0; i < CROWD; i++) {
        close(clients[i]);
    }
    dial();
}

START_TEST(many_sockets_that_stay_ready_are_read_in_several_turns_and_equally_often)
{
    int clients[CROWD];
    log_crowd_in(clients);
    list_each(item, &service->connections)
    {
        connection_at(item)->reads = 0;
    }
    for (uint64_t turn = 1; turn <= 20; turn++) {
        send_heartbeats(clients);
        run_turn();
        uint64_t all = 0;
        list_each(item, &service->connections)
        {
            all += connection_at(item)->reads;
            ck_assert_uint_ge(connection_at(item)->reads, turn * READS_PER_TURN / CROWD);
        }
        ck_assert_uint_eq(all, turn * READS_PER_TURN);
    }
    close_crowd(clients);
}
END_TEST

START_TEST(a_client_whose_heartbeat_waits_to_be_read_is_not_taken_for_silent)
{
    heartbeat_s = 10;
    int clients[CROWD];
    log_crowd_in(clients);
    stub.now_ns += 100 * NS_PER_S;  // The worker has stood still.
    send_heartbeats(clients);
    list_each(item, &service->connections)
    {
        connection_tick(connection_at(item));
        ck_assert_uint_ne(connection_at(item)->suspect_until, UINT64_MAX);
    }
    run_turn();
    stub.now_ns += NS_PER_S;
    list_each(item, &pool->sockets)
    {
        uv_timer_t *timer = &list_entry(item, struct client_socket, link)->timer;
        uv_timer_start(timer, timer->timer_cb, 0, 0);
    }
    run_turn();
    run_turn();
    ck_assert_int_eq(open_connections(), CROWD);
    list_each(item, &service->connections)
    {
        ck_assert_uint_eq(connection_at(item)->suspect_until, UINT64_MAX);
    }
    close_crowd(clients);
}
END_TEST

int main(void)
{
    TCase *c = tcase_create("listener");
    tcase_add_checked_fixture(c, setup, teardown);
    tcase_set_timeout(c, 60);
    tcase_add_test(c, a_client_logs_in_publishes_and_closes_with_everything_answered);
    tcase_add_test(c, a_wrong_header_gets_its_answer_and_the_end);
    tcase_add_test(c, a_peer_that_goes_away_leaves_nothing_behind);
    tcase_add_test(c, a_full_queue_holds_the_client_back_and_loses_nothing);
    tcase_add_test(c, large_deliveries_pass_a_slow_socket_whole);
    tcase_add_loop_test(c, only_a_short_delivery_leaves_before_the_end_of_the_turn, 0, EARLY_CASES);
    tcase_add_test(c, addresses_that_are_none_are_refused);
    tcase_add_test(c, a_listener_that_has_stopped_lets_its_number_go_for_good);
    tcase_add_test(c, a_silent_consumer_with_unread_output_gets_a_reset);
    tcase_add_test(c, many_sockets_that_end_together_are_closed_in_several_turns);
    tcase_add_test(c, many_sockets_that_stay_ready_are_read_in_several_turns_and_equally_often);
    tcase_add_test(c, a_client_whose_heartbeat_waits_to_be_read_is_not_taken_for_silent);
    return suite_run("amqp09_listener", c);
}
