// SPDX-License-Identifier: Apache-2.0
// The old end of a chunk log: segments that a wrong clock has stamped, and segments that are refilled.
// links: consensus/chunklog consensus/wal node/base tests/sim
#include "tests/unit/consensus/chunklog_fixture.h"

// ---- helpers ----

static void append_at(int64_t timestamp_ms, bool starts_segment)
{
    const uint64_t index = fx.status->last.index + 1;
    struct chunk c = {.index = index,
                      .epoch = 1,
                      .first_offset = index - 1,
                      .timestamp_ms = timestamp_ms,
                      .records = 1,
                      .flags = starts_segment ? CHUNK_STARTS_SEGMENT : 0};
    const struct chunk_slice slice = chunk_seal(chunk_begin(0), &c);
    ck_assert_int_eq(chunk_decode(slice.bytes, &c), RC_OK);
    chunklog_append(fx.log, &c, slice);
    chunk_buf_release(slice.buf);
    commit_through(index, 1);
}

static uint64_t offset_at(uint64_t timestamp_ms)
{
    ck_assert_int_eq(read_files(CHUNKLOG_READ_TIMESTAMP, timestamp_ms), RC_OK);
    return fx.result.offset;
}

// The log keeps the chunks 9 to 14.
static void set_up_without_history(uint64_t seed)
{
    set_up(CHUNKLOG_SYNC_COMMIT, seed);
    commit_through(14, 1);
    chunklog_expire_before(fx.log, 9);
    pass_seconds(31);
    ck_assert_uint_eq(fx.status->base.index, 8);
}

static enum rc offer(uint64_t index, uint64_t epoch)
{
    struct chunk c;
    const struct chunk_slice slice = make_chunk(index, epoch, &c);
    const enum rc rc = chunklog_refill(fx.log, index > 4, slice);
    chunk_buf_release(slice.buf);
    return rc;
}

static void refill(uint32_t pieces)
{
    for (uint64_t next; pieces > 0 && chunklog_refill_next(fx.log, &next); pieces--) {
        ck_assert_int_eq(offer(next != 0 ? next : fx.status->base.index - 3, 1), RC_OK);
        settle();
    }
}

static void assert_whole(void)
{
    ck_assert_uint_eq(fx.status->base.index, 0);
    ck_assert_uint_eq(fx.status->bytes, 14 * CHUNK_BYTES + 4 * SEGMENT_HEADER_BYTES);
    ck_assert(fx.status->is_complete);
    assert_all_readable();
}

// ---- tests ----

START_TEST(a_segment_from_the_future_is_dated_by_the_next_one)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    append_at(10000, true);
    append_at(20000, false);
    append_at(9000000, false);
    append_at(30000, true);
    append_at(40000, true);
    append_at(50000, false);
    ck_assert_uint_eq(offset_at(15000), 1);
    ck_assert_uint_eq(offset_at(25000), 2);
    ck_assert_uint_eq(offset_at(45000), 5);
    retain(UINT64_MAX, fx.wall_ms - 30000);
    ck_assert_uint_eq(fx.status->base.index, 0);
    retain(UINT64_MAX, fx.wall_ms - 30001);
    ck_assert_uint_eq(fx.status->base.index, 4);
    tear_down();
}
END_TEST

START_TEST(a_segment_from_the_past_does_not_age_those_before_it)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    append_at(80000, true);
    append_at(1000, true);
    append_at(90000, true);
    retain(UINT64_MAX, 50000);
    ck_assert_uint_eq(fx.status->base.index, 0);
    ck_assert_uint_eq(offset_at(70000), 0);
    tear_down();
}
END_TEST

START_TEST(a_refill_survives_a_crash_after_any_piece)
{
    const uint32_t pieces = (uint32_t)_i % 9;
    set_up_without_history((uint64_t)_i);
    refill(pieces);
    restart(_i >= 9);
    ck_assert_uint_eq(fx.status->base.index, 8 - pieces / 4 * 4);
    ck_assert(has_segment(5) == (pieces >= 4) && has_segment(1) == (pieces == 8));
    commit_through(14, 1);
    refill(8);
    assert_whole();
    restart(true);
    assert_whole();
    tear_down();
}
END_TEST

START_TEST(a_refill_takes_only_what_leads_up_to_the_log)
{
    set_up_without_history(1);
    ck_assert_int_eq(offer(6, 1), RC_STALE);
    ck_assert_int_eq(offer(9, 1), RC_STALE);
    refill(3);
    ck_assert_int_eq(offer(7, 1), RC_STALE);
    ck_assert_int_eq(offer(8, 2), RC_CORRUPT);
    settle();
    ck_assert(!has_segment(5));
    refill(8);
    assert_whole();
    tear_down();
}
END_TEST

START_TEST(a_refill_goes_on_after_a_full_disk)
{
    set_up_without_history(1);
    refill((uint32_t)_i);
    sim_disk_set_budget(fx.disk, sim_disk_used(fx.disk));
    refill(8);
    ck_assert_uint_gt(fx.status->base.index, 0);
    sim_disk_set_budget(fx.disk, UINT64_MAX);
    refill(8);
    restart(true);
    assert_whole();
    tear_down();
}
END_TEST

START_TEST(an_unfinished_segment_leaves_no_file)
{
    set_up_without_history(1);
    refill(2);
    ck_assert_int_eq(offer(7, 1), RC_OK);
    if (_i == 0) {
        chunklog_refill_cancel(fx.log);
    } else if (_i == 1) {
        chunklog_expire_before(fx.log, 13);
    } else if (_i == 2) {
        chunklog_cut(fx.log, 14);
    } else {
        chunklog_close(fx.log, true);
    }
    settle();
    ck_assert(!has_segment(5));
    ck_assert(has_segment(13) == (_i != 3));
    tear_down();
}
END_TEST

int main(void)
{
    TCase *tc = tcase_create("history of a chunk log");
    tcase_add_test(tc, a_segment_from_the_future_is_dated_by_the_next_one);
    tcase_add_test(tc, a_segment_from_the_past_does_not_age_those_before_it);
    tcase_add_loop_test(tc, a_refill_survives_a_crash_after_any_piece, 0, 36);
    tcase_add_test(tc, a_refill_takes_only_what_leads_up_to_the_log);
    tcase_add_loop_test(tc, a_refill_goes_on_after_a_full_disk, 0, 4);
    tcase_add_loop_test(tc, an_unfinished_segment_leaves_no_file, 0, 4);
    return suite_run("history of a chunk log", tc);
}
