// SPDX-License-Identifier: Apache-2.0
// links: node/base
// Real sockets over loopback, whose buffers are measured in the kernel. The node's side has the share.
#include "node/base/listen_socket.h"
#include "node/base/socket_buffer.h"
#include "node/base/socket_share.h"
#include "node/base/transport.h"
#include "node/base/units.h"
#include "tests/unit/suite.h"
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <unistd.h>

// ---- fixture ----

enum { MIB = 1 << 20, PAIRS_MAX = 200, GROWTH_BYTES = SOCKET_BUDGET_MIN / 2, WAIT_MS = 60000 };

struct pair {
    struct transport node;
    int client;
};

static struct socket_budget budget;
static struct socket_shares shares;
static struct socket_fixed fixed;
static struct pair pairs[PAIRS_MAX];
static size_t pairs_count;
static int listener;
static uint64_t now_ns;
static uint8_t scratch[MIB];

static void set_up(void)
{
    budget = (struct socket_budget){0};
    socket_budget_follow(&budget, &(struct socket_budget_facts){.total_bytes = 64 * MIB});
    socket_shares_init(&shares, &budget);
    fixed = (struct socket_fixed){0};
    pairs_count = now_ns = 0;
    const char *why;
    const struct listen_request request = {.address = "127.0.0.1:0", .backlog = 16};
    ck_assert_int_eq(listen_socket_open(&request, &listener, &why), RC_OK);
}

static void tear_down(void)
{
    for (size_t i = 0; i < pairs_count; i++) {
        transport_close(&pairs[i].node);
        close(pairs[i].client);
    }
    close(listener);
    ck_assert_uint_eq(budget.shared_grown_bytes + budget.shared_unused_bytes + budget.shared_fixed_bytes, 0);
    ck_assert_uint_eq(budget.shared_usual_count + budget.shared_peers_count, 0);
    ck_assert_uint_eq(socket_shares_sweep(&shares, now_ns), UINT64_MAX);
}

// ---- helpers ----

static bool is_ready(int fd, short events, int wait_ms)
{
    return poll(&(struct pollfd){.fd = fd, .events = events}, 1, wait_ms) == 1;
}

static struct pair *connect_pair(bool is_peer)
{
    struct pair *p = &pairs[pairs_count++];
    const struct sockaddr_in to = {.sin_family = AF_INET,
                                   .sin_port = htons(listen_socket_port(listener)),
                                   .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    if (!is_peer) {
        socket_share_prepare(listener, fixed);
    }
    p->client = socket(AF_INET, SOCK_STREAM, 0);
    ck_assert_int_eq(connect(p->client, (const struct sockaddr *)&to, sizeof(to)), 0);
    int fd;
    ck_assert(is_ready(listener, POLLIN, WAIT_MS));
    ck_assert_int_eq(listen_socket_accept(listener, &fd), RC_OK);
    transport_init_plain(&p->node, fd);
    p->node.share =
        is_peer ? socket_share_create_for_peer(&budget, fd) : socket_share_create(&shares, fd, fixed);
    ck_assert_ptr_nonnull(p->node.share);
    return p;
}

static struct socket_buffers buffers_of(const struct pair *p)
{
    struct socket_buffers buffers;
    ck_assert(socket_buffer_measure(p->node.fd, &buffers));
    return buffers;
}

static void fill_input(struct pair *p)
{
    while (send(p->client, scratch, sizeof(scratch), MSG_DONTWAIT) > 0) {
    }
}

static void receive(struct pair *p, size_t bytes)
{
    for (size_t got = 0, total = 0; total < bytes; total += got) {
        fill_input(p);
        ck_assert(is_ready(p->node.fd, POLLIN, WAIT_MS));
        ck_assert_int_eq(transport_read(&p->node, scratch, sizeof(scratch), &got), RC_OK);
    }
}

// Reads until the client has nothing left to send.
static void drain_input(struct pair *p)
{
    for (size_t got;;) {
        struct socket_buffers client;
        ck_assert(socket_buffer_measure(p->client, &client));
        if (transport_read(&p->node, scratch, sizeof(scratch), &got) != RC_OK && client.out_used == 0) {
            return;
        }
    }
}

static size_t fill_output(struct pair *p)
{
    const struct iovec halves[] = {{scratch, MIB / 2}, {scratch, MIB / 2}};
    size_t total = 0;
    for (size_t taken; transport_writev(&p->node, halves, 2, &taken) == RC_OK;) {
        total += taken;
    }
    return total;
}

static void sweep(int times)
{
    for (int i = 0; i < times; i++) {
        now_ns += NS_PER_S;
        socket_shares_sweep(&shares, now_ns);
    }
}

// ---- the budget ----

START_TEST(the_budget_is_a_quarter_of_the_watermark_and_fits_above_it)
{
    static const uint64_t MIBS[][3] = {{1000, 600, 150}, {1000, 900, 50}, {1000, 0, 16}, {1000, 4000, 16}};
    socket_budget_follow(&budget, &(struct socket_budget_facts){MIBS[_i][0] * MIB, MIBS[_i][1] * MIB, 0, 0});
    ck_assert_uint_eq(socket_budget_limit(&budget), MIBS[_i][2] * MIB);
}
END_TEST

START_TEST(it_is_exhausted_only_if_sockets_take_the_node_near_its_limit)
{
    static const uint64_t MIBS[][3] = {{801, 151, true}, {799, 151, false}, {900, 149, false}};
    socket_budget_follow(
        &budget, &(struct socket_budget_facts){1000 * MIB, 600 * MIB, MIBS[_i][0] * MIB, MIBS[_i][1] * MIB});
    ck_assert_int_eq(socket_budget_is_exhausted(&budget), MIBS[_i][2]);
    ck_assert_int_eq(socket_budget_growth(&budget, &(struct socket_charge){0}) == 0, MIBS[_i][2]);
}
END_TEST

// ---- input ----

START_TEST(senders_that_are_no_longer_read_stay_within_the_budget)
{
    const bool is_peer = _i == 1;
    const size_t count = is_peer ? 20 : PAIRS_MAX;
    uint64_t used = 0;
    for (size_t i = 0; i < count; i++) {
        connect_pair(is_peer);
    }
    for (int round = 0; round < 2; round++) {
        for (size_t i = 0; i < count; i++) {
            receive(&pairs[i], is_peer ? 8 * MIB : MIB);
        }
    }
    for (size_t i = 0; i < count; i++) {
        fill_input(&pairs[i]);
        used += buffers_of(&pairs[i]).in_size;
    }
    ck_assert_uint_le(used, SOCKET_BUDGET_MIN + count * (is_peer ? SOCKET_PEER_BYTES : SOCKET_SMALL_BYTES));
}
END_TEST

START_TEST(one_busy_sender_among_idle_ones_gets_a_large_buffer)
{
    while (pairs_count < PAIRS_MAX) {
        connect_pair(false);
    }
    struct pair *last = &pairs[PAIRS_MAX - 1];
    ck_assert_uint_eq(buffers_of(&pairs[0]).in_size, SOCKET_USUAL_BYTES);
    ck_assert_uint_eq(buffers_of(last).in_size, SOCKET_SMALL_BYTES);
    receive(last, 32 * MIB);
    ck_assert_uint_gt(buffers_of(last).in_size, 4 * SOCKET_USUAL_BYTES);
}
END_TEST

START_TEST(a_buffer_can_exceed_what_a_socket_option_allows)
{
    const int fd = connect_pair(false)->node.fd;
    ck_assert_uint_ge(socket_buffer_fix_input(fd, 3 * MIB), 5 * MIB / 2);
    ck_assert_uint_le(socket_buffer_fix_input(fd, MIB), 5 * MIB / 4);
    ck_assert_int_eq(send(pairs[0].client, "x", 1, 0), 1);
    ck_assert(is_ready(fd, POLLIN, WAIT_MS));
}
END_TEST

START_TEST(a_buffer_shrinks_when_others_need_the_budget)
{
    struct pair *p = connect_pair(false);
    struct socket_charge others = {0};
    receive(p, 32 * MIB);
    socket_budget_charge(&budget, &others, (struct socket_charge){.bytes = GROWTH_BYTES});
    for (int i = 0; i < 1000 && buffers_of(p).in_size > 2 * SOCKET_USUAL_BYTES; i++) {
        receive(p, 1);
        drain_input(p);
    }
    ck_assert_uint_le(buffers_of(p).in_size, 2 * SOCKET_USUAL_BYTES);
    socket_budget_charge(&budget, &others, (struct socket_charge){0});
}
END_TEST

START_TEST(a_buffer_shrinks_although_its_sender_keeps_it_full)
{
    enum { READ_BYTES = 16 << 10 };
    struct pair *p = connect_pair(false);
    struct socket_charge others = {0};
    receive(p, 32 * MIB);
    socket_budget_charge(&budget, &others, (struct socket_charge){.bytes = GROWTH_BYTES});
    for (size_t got = 0, total = 0; total < 64 * MIB; total += got) {
        fill_input(p);
        ck_assert(is_ready(p->node.fd, POLLIN, WAIT_MS));
        ck_assert_int_eq(transport_read(&p->node, scratch, READ_BYTES, &got), RC_OK);
        const uint64_t charged = budget.shared_grown_bytes - others.bytes;
        ck_assert_uint_le(buffers_of(p).in_used, charged + 2 * SOCKET_USUAL_BYTES);
    }
    ck_assert_uint_le(buffers_of(p).in_size, 2 * SOCKET_USUAL_BYTES);
    socket_budget_charge(&budget, &others, (struct socket_charge){0});
}
END_TEST

START_TEST(an_idle_sender_lends_its_buffer_to_a_tight_budget_and_gets_it_back)
{
    const bool is_tight = _i == 1;
    struct pair *p = connect_pair(false);
    struct socket_charge others = {0};
    receive(p, 32 * MIB);
    drain_input(p);
    const uint32_t grown = buffers_of(p).in_size;
    if (is_tight) {
        socket_budget_charge(&budget, &others, (struct socket_charge){.bytes = GROWTH_BYTES});
    } else {  // One buffer can make the smallest budget tight by itself.
        socket_budget_follow(&budget, &(struct socket_budget_facts){1000 * MIB, 600 * MIB, 0, 0});
    }
    ck_assert_int_eq(socket_budget_is_tight(&budget), is_tight);
    sweep(5);
    ck_assert_uint_eq(buffers_of(p).in_size, grown);
    sweep(1);
    ck_assert_uint_eq(buffers_of(p).in_size, is_tight ? SOCKET_USUAL_BYTES : grown);
    ck_assert_uint_eq(socket_shares_sweep(&shares, now_ns), UINT64_MAX);
    receive(p, 1);
    ck_assert_uint_ge(buffers_of(p).in_size, grown * 3 / 4);
    socket_budget_charge(&budget, &others, (struct socket_charge){0});
}
END_TEST

static uint64_t growth_for_newcomer(void)
{
    return socket_budget_growth(&budget, &(struct socket_charge){0});
}

static void pass(struct pair *p, size_t bytes)
{
    for (size_t sent = 0, got = 0, total = 0; total < bytes; total += got) {
        const ssize_t n = send(p->client, scratch, bytes - sent, MSG_DONTWAIT);
        sent += n > 0 ? (size_t)n : 0;
        ck_assert(is_ready(p->node.fd, POLLIN, WAIT_MS));
        ck_assert_int_eq(transport_read(&p->node, scratch, sizeof(scratch), &got), RC_OK);
    }
}

START_TEST(senders_with_empty_buffers_leave_the_budget_to_others)
{
    static const size_t FIRST_AND_LATER_BYTES[][2] = {
        {2000, 2000}, {MIB, 2000}, {20000, 20000}, {200000, 200000}};
    const uint64_t alone = growth_for_newcomer();
    while (pairs_count < PAIRS_MAX) {
        connect_pair(false);
    }
    for (int round = 0; round < 20; round++) {
        for (size_t i = 0; i < pairs_count; i++) {
            pass(&pairs[i], FIRST_AND_LATER_BYTES[_i][round > 0]);
        }
        sweep(2);
        ck_assert_uint_ge(growth_for_newcomer(), alone / 10 * 9);
    }
    ck_assert(_i > 0 || budget.shared_grown_bytes == 0);
}
END_TEST

START_TEST(input_that_is_not_read_counts_against_others)
{
    struct pair *p = connect_pair(false);
    const uint64_t alone = growth_for_newcomer();
    receive(p, 32 * MIB);
    fill_input(p);
    // What the client has sent may still be on its way, so the sweeps see at least `held`.
    for (int ms = 0; ms < WAIT_MS && buffers_of(p).in_used <= 2 * SOCKET_USUAL_BYTES; ms++) {
        poll(NULL, 0, 1);
        fill_input(p);
    }
    const uint32_t held = buffers_of(p).in_used;
    ck_assert_uint_gt(held, 2 * SOCKET_USUAL_BYTES);
    sweep(2);
    ck_assert_uint_le(growth_for_newcomer(), alone - (held - SOCKET_USUAL_BYTES) / 2);
}
END_TEST

START_TEST(unused_buffers_count_once_they_exceed_the_part_for_growth)
{
    const uint64_t alone = growth_for_newcomer(), bytes = (uint64_t)(_i + 1) * GROWTH_BYTES;
    struct socket_charge others = {0};
    socket_budget_charge(&budget, &others, (struct socket_charge){bytes, bytes});
    ck_assert_uint_eq(growth_for_newcomer(), _i == 0 ? alone : 0);
    ck_assert_uint_eq(socket_budget_spare_growth(&budget, &(struct socket_charge){0}), 0);
    ck_assert(!socket_budget_can_overdraw(&budget, 1));
    socket_budget_charge(&budget, &others, (struct socket_charge){0});
}
END_TEST

// ---- output ----

START_TEST(output_that_was_taken_soon_leaves_the_budget_to_others)
{
    const uint64_t alone = growth_for_newcomer();
    sweep(1);
    while (pairs_count < PAIRS_MAX) {
        struct pair *p = connect_pair(false);
        size_t taken = 0;
        ck_assert_int_eq(transport_writev(&p->node, &(struct iovec){scratch, 64 << 10}, 1, &taken), RC_OK);
        ck_assert_int_eq(recv(p->client, scratch, taken, MSG_WAITALL), (ssize_t)taken);
    }
    ck_assert_uint_lt(growth_for_newcomer(), alone / 10 * 9);
    for (size_t i = 0; i < pairs_count; i++) {
        while (buffers_of(&pairs[i]).out_used > 0) {  // The acknowledgement may be delayed.
            poll(NULL, 0, 1);
        }
    }
    socket_shares_sweep(&shares, now_ns + NS_PER_S / 10);
    ck_assert_uint_eq(growth_for_newcomer(), alone);
}
END_TEST

START_TEST(readers_that_stop_stay_within_the_budget_and_wake_nobody)
{
    uint64_t used = 0;
    while (pairs_count < PAIRS_MAX) {
        struct pair *p = connect_pair(false);
        do {
            fill_output(p);
        } while (is_ready(p->node.fd, POLLOUT, 0));
        used += buffers_of(p).out_used;
    }
    ck_assert_uint_le(used, GROWTH_BYTES + PAIRS_MAX * (SOCKET_SMALL_BYTES + 4096));
}
END_TEST

START_TEST(a_writer_without_room_is_woken_when_the_reader_goes_on)
{
    struct pair *p = connect_pair(false);
    struct socket_charge others = {0};
    socket_budget_charge(&budget, &others, (struct socket_charge){.bytes = GROWTH_BYTES});
    for (int round = 0; round < 20; round++) {
        for (size_t unread = fill_output(p); unread > 0;) {
            unread -= (size_t)recv(p->client, scratch, sizeof(scratch), 0);
        }
        ck_assert(is_ready(p->node.fd, POLLOUT, WAIT_MS));
    }
    ck_assert_uint_le(buffers_of(p).out_size, SOCKET_SMALL_BYTES);
    socket_budget_charge(&budget, &others, (struct socket_charge){0});
    for (int round = 0; round < 20; round++) {
        for (size_t unread = fill_output(p); unread > 0;) {
            unread -= (size_t)recv(p->client, scratch, sizeof(scratch), 0);
        }
    }
    ck_assert_uint_gt(buffers_of(p).out_size, SOCKET_SMALL_BYTES);
}
END_TEST

// ---- the user's sizes ----

START_TEST(sizes_that_the_user_has_set_stay_and_are_reported_once_they_cannot_fit)
{
    enum { SET_BYTES = 200000, SOCKET_BYTES = 4 * SET_BYTES };
    fixed = (struct socket_fixed){.is_input = true, .is_output = true};
    setsockopt(listener, SOL_SOCKET, SO_RCVBUF, &(int){SET_BYTES}, sizeof(int));
    setsockopt(listener, SOL_SOCKET, SO_SNDBUF, &(int){SET_BYTES}, sizeof(int));
    while (pairs_count < 30) {
        struct pair *p = connect_pair(false);
        receive(p, 2 * MIB);
        fill_output(p);
        sweep(1);
        ck_assert_uint_eq(buffers_of(p).in_size, 2 * SET_BYTES);
        ck_assert_uint_eq(buffers_of(p).out_size, 2 * SET_BYTES);
        ck_assert_int_eq(socket_share_is_oversized(p->node.share),
                         pairs_count * SOCKET_BYTES > SOCKET_BUDGET_MIN);
    }
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("all");
    tcase_add_checked_fixture(t, set_up, tear_down);
    tcase_set_timeout(t, 170);
    tcase_add_loop_test(t, the_budget_is_a_quarter_of_the_watermark_and_fits_above_it, 0, 4);
    tcase_add_loop_test(t, it_is_exhausted_only_if_sockets_take_the_node_near_its_limit, 0, 3);
    tcase_add_loop_test(t, senders_that_are_no_longer_read_stay_within_the_budget, 0, 2);
    tcase_add_test(t, one_busy_sender_among_idle_ones_gets_a_large_buffer);
    tcase_add_test(t, a_buffer_can_exceed_what_a_socket_option_allows);
    tcase_add_test(t, a_buffer_shrinks_when_others_need_the_budget);
    tcase_add_test(t, a_buffer_shrinks_although_its_sender_keeps_it_full);
    tcase_add_loop_test(t, an_idle_sender_lends_its_buffer_to_a_tight_budget_and_gets_it_back, 0, 2);
    tcase_add_loop_test(t, senders_with_empty_buffers_leave_the_budget_to_others, 0, 4);
    tcase_add_test(t, input_that_is_not_read_counts_against_others);
    tcase_add_loop_test(t, unused_buffers_count_once_they_exceed_the_part_for_growth, 0, 2);
    tcase_add_test(t, output_that_was_taken_soon_leaves_the_budget_to_others);
    tcase_add_test(t, readers_that_stop_stay_within_the_budget_and_wake_nobody);
    tcase_add_test(t, a_writer_without_room_is_woken_when_the_reader_goes_on);
    tcase_add_test(t, sizes_that_the_user_has_set_stay_and_are_reported_once_they_cannot_fit);
    return suite_run("socket_share", t);
}
