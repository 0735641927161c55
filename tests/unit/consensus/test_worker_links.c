// SPDX-License-Identifier: Apache-2.0
// links: node/base proto consensus/peer
// A worker's own links (consensus/peer/worker_links.h), over socket pairs on a real loop.
#include "consensus/peer/worker_links.h"
#include "node/base/limits.h"
#include <check.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

enum { PEER = 7, WORKER = 3, TURNS_MAX = 100000 };

static uv_loop_t loop;
static struct worker_links *links;
static struct heard {
    uint32_t frames, resets, writables, ended;
    uint32_t recall_at;  // The frame whose upcall recalls the accepted links.
} heard;
static uint8_t body[300 << 10];

// Frame i has this many bytes of `body`, from offset i.
static size_t size_of(uint32_t i)
{
    return i % 5 == 4 ? sizeof(body) - 1000 : (size_t)i * 37;
}

static void on_frame(void *ctx, uint32_t node, enum net_lane lane, const struct frame *f)
{
    ck_assert(node == PEER && lane == LANE_LOG && f->worker == WORKER);
    if (++heard.frames == heard.recall_at) {
        worker_links_recall(links, PEER, false);
    }
    ck_assert(span_equal(f->raw, span_of(body + heard.frames - 1, size_of(heard.frames - 1))));
}

static void on_reset(void *ctx, uint32_t node, enum net_lane lane)
{
    heard.resets++;
}

static void on_writable(void *ctx, uint32_t node, enum net_lane lane)
{
    heard.writables++;
}

static void on_ended(void *ctx, const struct lent_link *link)
{
    heard.ended++;
}

static void set_up(void)
{
    static const struct net_upcalls upcalls = {.frame = on_frame, .reset = on_reset, .writable = on_writable};
    heard = (struct heard){0};
    for (size_t i = 0; i < sizeof(body); i++) {
        body[i] = (uint8_t)(i * 31 + i / 256);
    }
    ck_assert_int_eq(uv_loop_init(&loop), 0);
    links = worker_links_create(&(struct worker_links_config){&loop, &upcalls, on_ended, NULL});
}

static void tear_down(void)
{
    worker_links_close(links);
    uv_run(&loop, UV_RUN_DEFAULT);
    worker_links_destroy(links);
    ck_assert_int_eq(uv_loop_close(&loop), 0);
}

static void adopt(int fd, bool is_dialled)
{
    struct lent_link link = {.node = PEER, .lane = LANE_LOG, .worker = WORKER, .is_dialled = is_dialled};
    transport_init_plain(&link.transport, fd);
    worker_links_adopt(links, &link);
}

// Returns the other end.
static int connect_link(bool is_dialled)
{
    int fds[2];
    ck_assert_int_eq(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds), 0);
    adopt(fds[0], is_dialled);
    return fds[1];
}

static struct buf encoded(uint32_t first, uint32_t count)
{
    struct buf b = {0};
    for (uint32_t i = first; i < first + count; i++) {
        frame_encode_head(&b, FRAME_APPEND, WORKER << FRAME_WORKER_SHIFT, span_str("e"), size_of(i));
        buf_bytes(&b, body + i, size_of(i));
    }
    return b;
}

static void write_frames(int fd, uint32_t first, uint32_t count)
{
    struct buf b = encoded(first, count);
    ck_assert_int_eq(write(fd, b.ptr, b.len), (ssize_t)b.len);
    buf_deinit(&b);
}

static void expect_closed(int fd)
{
    char byte;
    ck_assert_int_le(read(fd, &byte, 1), 0);
    ck_assert_int_eq(send(fd, "x", 1, MSG_NOSIGNAL), -1);
    close(fd);
}

START_TEST(frames_arrive_whole_however_the_bytes_are_cut)
{
    static const size_t cuts[] = {1, 7, 1000, 100000};
    const uint32_t count = cuts[_i] < 1000 ? 4 : 20;
    const int fd = connect_link(false);
    struct buf b = encoded(0, count);
    for (size_t at = 0; at < b.len;) {
        const ssize_t n = write(fd, b.ptr + at, b.len - at < cuts[_i] ? b.len - at : cuts[_i]);
        ck_assert_int_gt(n, 0);
        at += (size_t)n;
        uv_run(&loop, UV_RUN_NOWAIT);
    }
    ck_assert_uint_eq(heard.frames, count);
    buf_deinit(&b);
    close(fd);
}
END_TEST

START_TEST(a_full_link_refuses_then_reports_room_and_loses_nothing)
{
    adopt(connect_link(true), false);
    ck_assert_uint_eq(heard.resets, 1);
    struct worker_link *l = worker_links_find(links, PEER, LANE_LOG);
    uint32_t sent = 0;
    while (worker_link_send(l, FRAME_APPEND, span_str("e"), &(struct iovec){body + sent, size_of(sent)}, 1,
                            false) == RC_OK) {
        sent++;
    }
    ck_assert_uint_le(worker_link_queued(l), LIMIT_LANE_OUTPUT_BYTES);
    ck_assert_uint_gt(worker_link_queued(l), LIMIT_LANE_OUTPUT_BYTES - sizeof(body));
    worker_links_flush(links);
    ck_assert_uint_eq(heard.writables, 0);
    for (int i = 0; i < TURNS_MAX && heard.frames < sent; i++) {
        uv_run(&loop, UV_RUN_NOWAIT);
    }
    ck_assert_uint_eq(heard.frames, sent);
    ck_assert_uint_eq(heard.writables, 1);
}
END_TEST

START_TEST(nothing_is_heard_after_a_recall)
{
    const int in = connect_link(false), out = connect_link(true);
    heard.recall_at = 2;
    write_frames(in, 0, 4);
    uv_run(&loop, UV_RUN_NOWAIT);
    ck_assert_uint_eq(heard.frames, 2);
    expect_closed(in);
    ck_assert_ptr_nonnull(worker_links_find(links, PEER, LANE_LOG));
    worker_links_recall(links, PEER, true);
    expect_closed(out);
    ck_assert_uint_eq(heard.ended, 0);
}
END_TEST

START_TEST(a_new_link_ends_what_the_old_one_still_holds)
{
    const int old = connect_link(false);
    write_frames(old, 2, 1);
    const int fresh = connect_link(false);
    write_frames(fresh, 0, 2);
    uv_run(&loop, UV_RUN_NOWAIT);
    ck_assert_uint_eq(heard.frames, 2);
    expect_closed(old);
    close(fresh);
}
END_TEST

START_TEST(only_a_dialled_link_is_reported_when_it_fails)
{
    const int in = connect_link(false);
    ck_assert_int_eq(write(in, body, 100), 100);
    close(connect_link(true));
    uv_run(&loop, UV_RUN_NOWAIT);
    expect_closed(in);
    ck_assert_uint_eq(heard.ended, 1);
    ck_assert_ptr_null(worker_links_find(links, PEER, LANE_LOG));
}
END_TEST

int main(void)
{
    Suite *suite = suite_create("worker_links");
    TCase *c = tcase_create("all");
    tcase_set_timeout(c, 60);
    tcase_add_checked_fixture(c, set_up, tear_down);
    tcase_add_loop_test(c, frames_arrive_whole_however_the_bytes_are_cut, 0, 4);
    tcase_add_test(c, a_full_link_refuses_then_reports_room_and_loses_nothing);
    tcase_add_test(c, nothing_is_heard_after_a_recall);
    tcase_add_test(c, a_new_link_ends_what_the_old_one_still_holds);
    tcase_add_test(c, only_a_dialled_link_is_reported_when_it_fails);
    suite_add_tcase(suite, c);
    SRunner *runner = srunner_create(suite);
    srunner_run_all(runner, CK_ENV);
    const int failed = srunner_ntests_failed(runner);
    srunner_free(runner);
    return failed == 0 ? 0 : 1;
}
