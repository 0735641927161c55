// SPDX-License-Identifier: Apache-2.0
// links: node/base proto consensus/peer gen
// Frames and buffers of the lanes between nodes, over real loopback sockets.
#include "consensus/peer/peer_internal.h"
#include "tests/unit/consensus/peer_fixture.h"

static void send_stream(uint64_t count, bool raw_crc)
{
    struct rng sender;
    rng_seed(&sender, 7);
    nodes[1].expect = sender;
    nodes[1].is_expecting = true;
    struct net *net = peer_net_net(nodes[0].net);
    for (uint64_t i = 0; i < count;) {
        size_t size = next_size(&sender, i);
        while (send_raw(0, 1, LANE_LOG, i, size, raw_crc) != RC_OK) {
            net->flush(net);
            uv_run(&loop, UV_RUN_ONCE);
        }
        i++;
        if (i % 37 == 0) {
            net->flush(net);
            uv_run(&loop, UV_RUN_NOWAIT);
        }
    }
    net->flush(net);
    goal = count;
    ck_assert(run_until(is_goal_reached, PATIENCE_MS));
    ck_assert_uint_eq(nodes[1].bad_frames, 0);
    ck_assert_uint_eq(nodes[1].frames, count);
    ck_assert_uint_eq(nodes[0].resets[2][LANE_LOG], 1);
}

START_TEST(frames_of_all_sizes_arrive_whole_and_in_order)
{
    pair_start();
    send_stream(20000, true);
}
END_TEST

START_TEST(many_borrowed_ranges_in_one_turn_are_written)
{
    pair_start();
    struct net *net = peer_net_net(nodes[0].net);
    for (uint64_t i = 0; i < 5000; i++) {  // More than a writev takes vectors.
        ck_assert_int_eq(send_raw(0, 1, LANE_SESSION, i, 300, i % 2), RC_OK);
    }
    net->flush(net);
    goal = 5000;
    ck_assert(run_until(is_goal_reached, PATIENCE_MS));
    ck_assert_uint_eq(nodes[1].bytes, 5000 * 300);
}
END_TEST

START_TEST(borrowed_bytes_may_change_after_the_flush)
{
    pair_start();
    struct net *net = peer_net_net(nodes[0].net);
    uint8_t *mine = mem_alloc(1 << 20);
    nodes[1].is_expecting = false;
    uint64_t sent = 0;
    struct iovec raw = {.iov_base = mine, .iov_len = 1 << 20};
    for (;; sent++) {  // Until the socket takes no more: the rest must be our copy.
        memset(mine, (int)sent, 1 << 20);
        if (net->send(net, 2, LANE_LOG, FRAME_APPEND, span_of(&sent, 8), &raw, 1, true) != RC_OK) {
            break;
        }
        net->flush(net);
    }
    ck_assert_uint_gt(net->queued(net, 2, LANE_LOG), 0);
    free(mine);
    goal = sent;
    ck_assert(
        run_until(is_goal_reached, PATIENCE_MS));  // The sums prove the bytes: a wrong one closes the link.
    ck_assert_uint_eq(metrics_of(1).malformed, 0);
}
END_TEST

static bool is_writable_again(void)
{
    return nodes[0].writables > 0;
}

START_TEST(a_full_lane_refuses_and_says_when_there_is_room)
{
    pair_start();
    struct net *net = peer_net_net(nodes[0].net);
    enum rc rc = RC_OK;
    uint64_t sent = 0;
    while (rc == RC_OK) {
        rc = send_raw(0, 1, LANE_BULK, sent, 1 << 20, false);
        sent += rc == RC_OK;
        ck_assert_uint_le(net->queued(net, 2, LANE_BULK), LIMIT_LANE_OUTPUT_BYTES);
        ck_assert_uint_lt(sent, 1000);
    }
    ck_assert_int_eq(rc, RC_FULL);
    net->flush(net);
    ck_assert_uint_eq(nodes[0].writables, 0);  // Never from within a call.
    ck_assert(run_until(is_writable_again, PATIENCE_MS));
    ck_assert_int_eq(send_raw(0, 1, LANE_BULK, 0, 1 << 20, false), RC_OK);
    net->flush(net);
    goal = sent + 1;
    ck_assert(run_until(is_goal_reached, PATIENCE_MS));
}
END_TEST

static bool are_buffers_small(void)
{
    return metrics_of(1).buffer_bytes <= 2 * LANE_COUNT * (16 << 10);
}

START_TEST(buffers_shrink_when_the_lane_is_quiet)
{
    pair_start();
    send_stream(200, false);
    ck_assert_uint_gt(metrics_of(1).buffer_bytes, 1 << 20);
    ck_assert(run_until(are_buffers_small, PATIENCE_MS));
}
END_TEST

START_TEST(buffers_shrink_after_a_burst_while_small_frames_go_on)
{
    enum { PAUSE_MS = 20 };
    pair_start();
    send_stream(200, false);
    ck_assert_uint_gt(metrics_of(1).buffer_bytes, 1 << 20);
    nodes[1].is_expecting = false;
    struct net *net = peer_net_net(nodes[0].net);
    for (uint64_t i = 0; !run_until(are_buffers_small, PAUSE_MS); i++) {
        ck_assert_uint_lt(i, PATIENCE_MS / PAUSE_MS);
        ck_assert_int_eq(send_raw(0, 1, LANE_LOG, i, 100, false), RC_OK);
        net->flush(net);
        goal++;
    }
    ck_assert(run_until(is_goal_reached, PATIENCE_MS));
}
END_TEST

// ---- late frames ----
// The carrier matches the parts of a packet by their offsets. That is sound only because of these rules.

static struct lane *lane_of(int node, int peer, enum net_lane lane)
{
    return &peer_find(nodes[node].net, nodes[peer].self.name)->lanes[lane];
}

// A copy of node 0's socket keeps the connection open after node 0 has given it up, as a network does that
// has not delivered the reset yet.
static int hold_connection(enum net_lane lane)
{
    return dup(lane_of(0, 1, lane)->out->transport.fd);
}

static void send_late_frame(int fd)
{
    struct buf frame = {0};
    frame_encode_head(&frame, FRAME_APPEND, 0, span_str("late"), 0);
    (void)!send(fd, frame.ptr, frame.len, MSG_NOSIGNAL);
    buf_deinit(&frame);
}

static void send_and_await_frame(enum net_lane lane)
{
    struct net *net = peer_net_net(nodes[0].net);
    goal = nodes[1].frames + 1;
    ck_assert_int_eq(send_raw(0, 1, lane, 0, 10, false), RC_OK);
    net->flush(net);
    ck_assert(run_until(is_goal_reached, PATIENCE_MS));
}

START_TEST(a_broken_connection_is_read_only_until_the_next_one_is_open)
{
    const enum net_lane lane = (enum net_lane)_i;
    pair_start();
    const int old = hold_connection(lane);
    link_lost(lane_of(0, 1, lane)->out);
    send_late_frame(old);
    goal = 1;
    ck_assert(run_until(is_goal_reached, PATIENCE_MS));
    ck_assert(run_until(is_01_up, PATIENCE_MS));
    send_late_frame(old);
    send_and_await_frame(lane);
    send_and_await_frame(lane);
    ck_assert_uint_eq(nodes[1].frames, 3);
    ck_assert_uint_eq(nodes[1].bytes, 2 * 10);
    close(old);
}
END_TEST

static uint64_t old_control_opened_at;
static int bulk_links_at_new_control;

static bool has_1_a_new_control_link(void)
{
    const struct link *control = lane_of(1, 0, LANE_CONTROL)->in;
    const bool is_new = control && control->opened_at != old_control_opened_at;
    if (is_new && bulk_links_at_new_control < 0) {
        bulk_links_at_new_control = lane_of(1, 0, LANE_BULK)->in != NULL;
    }
    return is_new;
}

// When a direct path replaces a bridge, a worker's own link may open before worker 0's has been replaced.
START_TEST(a_new_control_link_ends_the_bulk_link_that_workers_may_have_shared)
{
    pair_start();
    const int old = hold_connection(LANE_BULK);
    old_control_opened_at = lane_of(1, 0, LANE_CONTROL)->in->opened_at;
    bulk_links_at_new_control = -1;
    link_lost(lane_of(0, 1, LANE_CONTROL)->out);
    ck_assert(run_until(has_1_a_new_control_link, PATIENCE_MS));
    ck_assert_int_eq(bulk_links_at_new_control, 0);
    close(old);
}
END_TEST

START_TEST(the_bulk_lane_is_lent_only_on_a_direct_path)
{
    pair_start();
    struct peer *p = peer_find(nodes[0].net, nodes[1].self.name);
    p->path.bridge = _i ? 3 : 0;
    ck_assert(peer_net_lends(nodes[0].net, 2, LANE_BULK) == (_i == 0));
    ck_assert(peer_net_lends(nodes[0].net, 2, LANE_LOG) && !peer_net_lends(nodes[0].net, 2, LANE_CONTROL));
    p->path.bridge = 0;
}
END_TEST

int main(void)
{
    Suite *s = suite_create("peer lanes");
    TCase *c = tcase_create("lanes");
    tcase_add_checked_fixture(c, setup, teardown);
    tcase_set_timeout(c, 60);
    tcase_add_test(c, frames_of_all_sizes_arrive_whole_and_in_order);
    tcase_add_test(c, many_borrowed_ranges_in_one_turn_are_written);
    tcase_add_test(c, borrowed_bytes_may_change_after_the_flush);
    tcase_add_test(c, a_full_lane_refuses_and_says_when_there_is_room);
    tcase_add_test(c, buffers_shrink_when_the_lane_is_quiet);
    tcase_add_test(c, buffers_shrink_after_a_burst_while_small_frames_go_on);
    tcase_add_loop_test(c, a_broken_connection_is_read_only_until_the_next_one_is_open, LANE_LOG, LANE_COUNT);
    tcase_add_test(c, a_new_control_link_ends_the_bulk_link_that_workers_may_have_shared);
    tcase_add_loop_test(c, the_bulk_lane_is_lent_only_on_a_direct_path, 0, 2);
    suite_add_tcase(s, c);
    SRunner *r = srunner_create(s);
    srunner_run_all(r, CK_NORMAL);
    int failed = srunner_ntests_failed(r);
    srunner_free(r);
    return failed != 0;
}
