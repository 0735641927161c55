// SPDX-License-Identifier: Apache-2.0
// Overlapping syncs: the order of completion, failures, and recovery with several batches unsynced.
// links: node/base proto consensus/wal tests/sim
#include "tests/unit/consensus/wal_fixture.h"

static struct fixture fx;

static void setup(void)
{
    fixture_init(&fx, 64 << 10, 512);
    open_wal(&fx);
}

static void teardown(void)
{
    fixture_deinit(&fx);
}

static struct wal_sync *start(void)
{
    struct wal_sync *sync = NULL;
    ck_assert(wal_compose(fx.wal));
    ck_assert(wal_can_start(fx.wal));
    ck_assert_int_eq(wal_start(fx.wal, &sync), RC_OK);
    return sync;
}

static void finish(struct wal_sync *sync)
{
    wal_sync_end(fx.wal, sync, wal_sync_run(sync));
}

static void tear(const struct sent *s)
{
    char path[64];
    path_of(s->range.file_seq, path);
    sim_disk_flip_bit(fx.disk, path, s->range.file_offset - WAL_BATCH_HEADER_BYTES, 0);
}

static void restart(void)
{
    close_wal(&fx);
    sim_disk_kill(fx.disk);
    open_wal(&fx);
    ck_assert(!fx.report.is_corrupt);
}

START_TEST(a_batch_completes_after_its_own_sync_and_all_earlier_ones)
{
    const struct sent *a = submit(&fx, 1, 1, 100);
    struct wal_sync *first = start();
    const struct sent *b = submit(&fx, 1, 2, 100);
    struct wal_sync *second = start();
    const struct sent *empty = submit_empty(&fx, 3), *c = submit(&fx, 1, 4, 100);
    struct wal_sync *third = start();
    ck_assert(first->file != second->file && second->file != third->file && third->file != first->file);
    finish(second);
    ck_assert_uint_eq(fx.done_count, 0);
    finish(first);
    ck_assert(a->is_done && b->is_done && empty->is_done && !c->is_done);
    finish(third);
    for (uint32_t i = 0; i < 4; i++) {
        ck_assert_uint_eq(fx.done_order[i], i + 1);
    }
    restart();
    ck_assert_uint_eq(fx.seen_count, 3);
}
END_TEST

START_TEST(a_failed_sync_fails_a_later_batch_whose_own_sync_succeeded)
{
    const struct sent *a = submit(&fx, 1, 1, 100);
    struct wal_sync *first = start();
    const struct sent *b = submit(&fx, 1, 2, 100);
    finish(start());
    wal_sync_end(fx.wal, first, RC_IO);
    ck_assert_int_eq(a->submission.result, RC_IO);
    ck_assert_int_eq(b->submission.result, RC_IO);
}
END_TEST

START_TEST(no_more_than_the_limit_run_at_once)
{
    for (uint64_t i = 1; i <= WAL_SYNCS_MAX; i++) {
        submit(&fx, 1, i, 100);
        start();
    }
    submit(&fx, 1, WAL_SYNCS_MAX + 1, 100);
    ck_assert(!wal_compose(fx.wal));
    ck_assert(wal_is_due(fx.wal));
}
END_TEST

START_TEST(a_new_file_a_large_submission_and_a_mark_wait_for_the_running_syncs)
{
    submit(&fx, 1, 1, 40000);
    struct wal_sync *first = start();
    ck_assert(!wal_compose_mark(fx.wal));
    const struct sent *b = _i == 0 ? submit(&fx, 1, 2, 40000) : submit_large(&fx, 1, 2, 100);
    ck_assert(!wal_compose(fx.wal));
    finish(first);
    drive(&fx);
    ck_assert(b->is_done);
}
END_TEST

START_TEST(a_whole_batch_behind_a_torn_one_is_cut_and_is_no_damage)
{
    write_one(&fx, 1, 1, 100);
    const struct sent *torn = submit(&fx, 1, 2, 100);
    start();
    submit(&fx, 1, 3, 100);
    start();
    tear(torn);
    restart();
    ck_assert_uint_eq(fx.seen_count, 1);
}
END_TEST

START_TEST(a_batch_that_was_cut_does_not_return_when_the_log_goes_on_in_the_same_file)
{
    write_one(&fx, 1, 1, 100);
    const struct sent *torn = submit(&fx, 1, 2, 100);
    start();
    submit(&fx, 1, 3, 100);
    start();
    tear(torn);
    sim_disk_set_budget(fx.disk, sim_disk_used(fx.disk));
    restart();
    const struct sent *next = write_one(&fx, 2, 1, 100);
    ck_assert_uint_eq(next->range.file_seq, torn->range.file_seq);
    ck_assert_uint_eq(next->range.file_offset, torn->range.file_offset);
    restart();
    ck_assert_uint_eq(fx.seen_count, 2);
    ck_assert_uint_eq(fx.seen[1].group, 2);
}
END_TEST

int main(void)
{
    Suite *s = suite_create("wal_overlap");
    TCase *t = tcase_create("all");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_set_timeout(t, 60);
    tcase_add_test(t, a_batch_completes_after_its_own_sync_and_all_earlier_ones);
    tcase_add_test(t, a_failed_sync_fails_a_later_batch_whose_own_sync_succeeded);
    tcase_add_test(t, no_more_than_the_limit_run_at_once);
    tcase_add_loop_test(t, a_new_file_a_large_submission_and_a_mark_wait_for_the_running_syncs, 0, 2);
    tcase_add_test(t, a_whole_batch_behind_a_torn_one_is_cut_and_is_no_damage);
    tcase_add_test(t, a_batch_that_was_cut_does_not_return_when_the_log_goes_on_in_the_same_file);
    suite_add_tcase(s, t);
    SRunner *r = srunner_create(s);
    srunner_run_all(r, CK_NORMAL);
    const int failed = srunner_ntests_failed(r);
    srunner_free(r);
    return failed == 0 ? 0 : 1;
}
