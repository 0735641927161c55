// SPDX-License-Identifier: Apache-2.0
// links: consensus/chunklog consensus/wal node/base tests/sim
// A log that syncs keeps out of the page cache unless a reader is behind. Any other starts the write-back of
// what it has written, without waiting for its next sync.
#include "tests/unit/consensus/chunklog_fixture.h"

enum { MIB = 1 << 20 };

static uint64_t started_bytes, started_to;

static void note_write_back(struct disk_file *f, uint64_t offset, uint64_t len)
{
    uint64_t size = 0;
    ck_assert_int_eq(sim_disk_base(fx.disk)->size(f, &size), RC_OK);
    ck_assert_uint_gt(len, 0);
    ck_assert_uint_le(offset + len, size);
    ck_assert(offset == 0 || offset == started_to);
    started_to = offset + len;
    started_bytes += len;
}

static void watch(enum chunklog_sync sync, size_t data_bytes)
{
    set_up(sync, 1);
    sim_disk_base(fx.disk)->write_back = note_write_back;
    fx.data_bytes = data_bytes;
    started_bytes = started_to = 0;
}

START_TEST(less_than_a_megabyte_stays_dirty)
{
    static const size_t sizes[] = {100000, 700000, 2500000};
    watch(CHUNKLOG_SYNC_NONE, sizes[_i % 3]);
    const uint64_t together = _i < 3 ? 1 : 7;
    for (uint64_t last = together; last <= 14; last += together) {
        commit_through(last, 1);
        ck_assert_uint_lt(fx.status->bytes - started_bytes, MIB);
    }
    tear_down();
}
END_TEST

START_TEST(the_allowed_bytes_are_left_to_the_kernel)
{
    watch(CHUNKLOG_SYNC_NONE, MIB);
    chunk_store_allow_dirty(fx.store, 6 * MIB);
    for (uint64_t last = 1; last <= 14; last++) {
        commit_through(last, 1);
        ck_assert(last > 5 || started_bytes == 0);
    }
    ck_assert_uint_gt(fx.status->bytes - started_bytes, 5 * MIB);
    ck_assert_uint_lt(fx.status->bytes - started_bytes, 7 * MIB);
    chunk_store_allow_dirty(fx.store, 0);
    settle();
    ck_assert_uint_lt(fx.status->bytes - started_bytes, MIB);
    tear_down();
}
END_TEST

START_TEST(a_quiet_log_starts_no_small_writes)
{
    watch(CHUNKLOG_SYNC_NONE, 100000);
    commit_through(4, 1);
    ck_assert_uint_eq(started_bytes, 0);
    tear_down();
}
END_TEST

START_TEST(a_log_that_syncs_each_commit_needs_none)
{
    watch(CHUNKLOG_SYNC_COMMIT, MIB);
    commit_through(5, 1);
    ck_assert_uint_eq(started_bytes, 0);
    tear_down();
}
END_TEST

START_TEST(a_segment_that_is_gone_meanwhile_is_skipped)
{
    watch(CHUNKLOG_SYNC_NONE, MIB);
    append_through(4, 1);
    while (fx.status->written < 4) {
        ck_assert(run_one_job());
    }
    ck_assert_int_eq(segment_unlink(sim_disk_base(fx.disk), ID, 1), RC_OK);
    commit_through(5, 1);
    ck_assert_uint_eq(started_bytes, MIB);
    ck_assert(!has_segment(1));
    ck_assert(!chunk_store_has_failed(fx.store));
    tear_down();
}
END_TEST

// ---- logs that sync ----

static uint64_t direct_writes(void)
{
    return sim_disk_counters(fx.disk)->direct_writes;
}

static enum rc refuse_direct(struct disk_file *f, struct span bytes, uint64_t offset)
{
    return RC_UNSUPPORTED;
}

static void watch_drops(size_t data_bytes)
{
    watch(CHUNKLOG_SYNC_COMMIT, data_bytes);
    sim_disk_base(fx.disk)->uncache_range = note_write_back;
}

START_TEST(large_chunks_of_any_size_are_written_whole_with_or_without_direct_writes)
{
    static const size_t sizes[] = {256 << 10, 300001, MIB - 97, MIB - 61, 3 * MIB + 4096};
    const bool is_refused = _i >= 5;
    watch(CHUNKLOG_SYNC_COMMIT, sizes[_i % 5]);
    if (is_refused) {
        sim_disk_base(fx.disk)->write_direct = refuse_direct;
    }
    commit_through(1, 1);
    commit_through(6, 1);
    ck_assert(is_refused == (direct_writes() == 0));
    restart(true);
    ck_assert_uint_eq(fx.status->last.index, 6);
    ck_assert(fx.status->is_complete);
    assert_all_readable();
    tear_down();
}
END_TEST

START_TEST(a_crash_within_a_direct_write_leaves_what_was_stored)
{
    watch(CHUNKLOG_SYNC_COMMIT, MIB + 1000);
    commit_through(2, 1);
    sim_disk_crash_after(fx.disk, (uint64_t)_i / 2);
    append_through(4, 1);
    while (!sim_disk_is_dead(fx.disk) && run_one_job()) {
    }
    const uint64_t stored = fx.status->stored;
    restart(_i % 2);
    ck_assert_uint_ge(fx.status->last.index, stored);
    assert_all_readable();
    tear_down();
}
END_TEST

START_TEST(all_but_the_newest_pages_are_dropped)
{
    watch_drops(4 * MIB);
    for (uint64_t last = 1; last <= 20; last++) {
        commit_through(last, 1);
    }
    ck_assert_uint_gt(fx.status->bytes - started_bytes, 59 * MIB);
    ck_assert_uint_le(fx.status->bytes - started_bytes, 65 * MIB);
    tear_down();
}
END_TEST

START_TEST(pages_stay_cached_while_a_reader_or_follower_is_behind)
{
    watch_drops(4 * MIB);
    commit_through(1, 1);
    const uint64_t before = direct_writes();
    chunklog_set_needed(fx.log, _i ? 9 : UINT64_MAX, _i ? UINT64_MAX : 1);
    for (uint64_t last = 2; last <= 20; last++) {
        commit_through(last, 1);
    }
    ck_assert_uint_eq(direct_writes(), before);
    ck_assert_uint_eq(started_bytes, 0);
    chunklog_set_needed(fx.log, _i ? 200 : UINT64_MAX, _i ? UINT64_MAX : 21);
    commit_through(21, 1);
    ck_assert_uint_gt(direct_writes(), before);
    tear_down();
}
END_TEST

static bool is_in_memory(uint64_t index)
{
    struct chunk_slice slice;
    uint64_t last;
    return chunklog_peek(fx.log, &(struct chunklog_read){.kind = CHUNKLOG_READ_INDEX, .from = index}, &slice,
                         1, &last);
}

START_TEST(chunks_that_a_reader_needs_next_stay_in_memory_up_to_a_bound)
{
    watch(CHUNKLOG_SYNC_COMMIT, 100000);
    fx.cache_bytes = 250000;
    restart(false);
    chunk_store_allow_dirty(fx.store, 100 * MIB);
    chunklog_set_needed(fx.log, 15, UINT64_MAX);
    commit_through(10, 1);
    ck_assert(!is_in_memory(1));
    ck_assert(is_in_memory(2));
    commit_through(11, 1);
    ck_assert(!is_in_memory(9));
    ck_assert(is_in_memory(10));
    tear_down();
}
END_TEST

int main(void)
{
    TCase *tc = tcase_create("page cache");
    tcase_add_loop_test(tc, less_than_a_megabyte_stays_dirty, 0, 6);
    tcase_add_test(tc, the_allowed_bytes_are_left_to_the_kernel);
    tcase_add_test(tc, a_quiet_log_starts_no_small_writes);
    tcase_add_test(tc, a_log_that_syncs_each_commit_needs_none);
    tcase_add_test(tc, a_segment_that_is_gone_meanwhile_is_skipped);
    tcase_add_loop_test(tc, large_chunks_of_any_size_are_written_whole_with_or_without_direct_writes, 0, 10);
    tcase_add_loop_test(tc, a_crash_within_a_direct_write_leaves_what_was_stored, 0, 16);
    tcase_add_test(tc, all_but_the_newest_pages_are_dropped);
    tcase_add_loop_test(tc, pages_stay_cached_while_a_reader_or_follower_is_behind, 0, 2);
    tcase_add_test(tc, chunks_that_a_reader_needs_next_stay_in_memory_up_to_a_bound);
    return suite_run("page cache", tc);
}
