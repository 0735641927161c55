// SPDX-License-Identifier: Apache-2.0
// links: consensus/chunklog consensus/wal node/base tests/sim
// A log starts the write-back of what it has written, without waiting for its next sync.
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

int main(void)
{
    TCase *tc = tcase_create("write-back");
    tcase_add_loop_test(tc, less_than_a_megabyte_stays_dirty, 0, 6);
    tcase_add_test(tc, the_allowed_bytes_are_left_to_the_kernel);
    tcase_add_test(tc, a_quiet_log_starts_no_small_writes);
    tcase_add_test(tc, a_log_that_syncs_each_commit_needs_none);
    tcase_add_test(tc, a_segment_that_is_gone_meanwhile_is_skipped);
    return suite_run("write-back", tc);
}
