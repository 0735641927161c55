// SPDX-License-Identifier: Apache-2.0
// Interleaved backlogs are sorted by group, with a bounded share of the disk's time and space.
// links: node/base proto consensus consensus/raft consensus/solo consensus/store consensus/wal gen tests/sim
#include "consensus/store/in_place.h"
#include "consensus/store/sort.h"
#include "consensus/store/usage.h"
#include "node/base/minmax.h"
#include "node/base/units.h"
#include "tests/unit/consensus/failing_disk.h"
#include "tests/unit/consensus/store_retire_fixture.h"

enum { BODY = 400, LARGE_FILE_BYTES = 2 << 20 };

// ---- Helpers ----

static void start(uint32_t workers, uint64_t file_bytes)
{
    fixture_keeps_in_place = true;
    fixture_init(&fx, workers, 256 << 10, file_bytes);
}

// All groups append `burst` entries in turn until `files` are closed. Those are not flushed yet.
static void fill(uint32_t files, uint32_t burst, uint32_t body)
{
    for (uint64_t i = 0; fx.closed_count < files; i++) {
        append(&fx, 1 + i / burst % GROUPS_MAX, 1, body);
        flush(&fx);
        while (pump_wal(&fx)) {
        }
        tell_done(&fx);
    }
}

static uint32_t files_in_place(void)
{
    uint64_t files = 0;
    list_each(item, &fx.store->segments)
    {
        const struct segment *s = list_entry(item, struct segment, all);
        files |= (uint64_t)(s->wal_bytes != 0) << s->origin;
    }
    return (uint32_t)__builtin_popcountll(files);
}

static void start_unsorted(uint32_t workers, uint32_t files, uint64_t file_bytes)
{
    start(workers, file_bytes);
    fx.store->sorting.waiting_files_max = 0;
    for (uint32_t i = 0; i < workers; i++) {
        in_place_report(fx.workers[i], IN_PLACE_PROBES / workers);  // As after an earlier file.
    }
    fill(files, 1, (uint32_t)(BODY * file_bytes / FILE_BYTES));
    settle(&fx);
    ck_assert_uint_eq(files_in_place(), files);
}

// Only the first `workers` do background work. Returns the most bytes that were on disk.
static uint64_t pass_seconds(uint32_t seconds, uint32_t workers)
{
    uint64_t peak = 0;
    for (uint32_t step = 0; step < seconds * 10; step++) {
        fx.now += 100 * NS_PER_MS;
        for (uint32_t i = 0; i < workers; i++) {
            (void)store_worker_tidy(fx.workers[i], fx.now);
        }
        settle(&fx);
        peak = max_u64(peak, sim_disk_used(fx.disk));
        ck_assert_int_eq(fx.config.disk->sync_dir(fx.config.disk, "seg"), RC_OK);
        ck_assert_int_eq(fx.config.disk->sync_dir(fx.config.disk, "wal"), RC_OK);
    }
    return peak;
}

static struct {
    struct disk real;
    uint64_t requests, bytes, hinted_to;
} reads;

static enum rc counted_read(struct disk_file *f, uint64_t offset, void *to, size_t len, size_t *got)
{
    reads.requests++;
    reads.bytes += len;
    return reads.real.read(f, offset, to, len, got);
}

static void noted_hint(struct disk_file *f, uint64_t offset, uint64_t len)
{
    reads.hinted_to = max_u64(reads.hinted_to, offset + len);
}

// ---- Tests ----

START_TEST(one_of_many_interleaved_groups_is_read_with_few_requests_and_little_else)
{
    start(1, LARGE_FILE_BYTES);
    fill(1, 1, 1000);
    settle(&fx);
    const struct run *run = &log_of(&fx, 1)->runs[0];
    uint64_t indexes[INDEX_MAX];
    for (uint32_t i = 0; i < run->count; i++) {
        indexes[i] = run->first + i;
    }
    reads.real = *fx.config.disk;
    fx.config.disk->read = counted_read;
    fx.config.disk->will_read = noted_hint;
    struct glog_read r;
    ck_assert_int_eq(read_cold(&fx, 1, indexes, run->count, SIZE_MAX, &r), RC_OK);
    ck_assert_uint_eq(r.read_count, run->count);
    ck_assert_uint_le(reads.requests, run->count / 20);
    ck_assert_uint_le(reads.bytes, r.bytes.len * 5 / 4);
    ck_assert_uint_ge(reads.hinted_to, SEGMENT_HEADER_BYTES + r.bytes.len);
    ck_assert_uint_le(reads.hinted_to, SEGMENT_HEADER_BYTES + r.bytes.len + COLD_AHEAD_MIN);
    buf_deinit(&r.bytes);
}
END_TEST

START_TEST(a_backlog_that_several_workers_sorted_stays_until_it_is_drained)
{
    start(3, FILE_BYTES);
    for (uint32_t files = 1; files <= 10; files++) {
        fill(files, 1, BODY);
        compact(&fx);
    }
    ck_assert_uint_eq(files_in_place(), 0);
    ck_assert_uint_eq(fx.store->segments_count, 3 * 10);
    for (uint64_t group = 1; group <= GROUPS_MAX; group++) {
        ck_assert(group > GROUPS_MAX / 2 || !store_take_drained(fx.store));
        settle_messages(&fx, group, 1, fx.models[group].last);
        request_snapshot(group, fx.models[group].last);
    }
    ck_assert(store_take_drained(fx.store));
    ck_assert(!store_take_drained(fx.store));
}
END_TEST

START_TEST(a_quiet_group_is_copied_out_of_a_file_that_a_flood_keeps)
{
    start(1, LARGE_FILE_BYTES);
    for (uint32_t i = 0; fx.retired_count == 0; i++) {
        append_many(&fx, 1, 1, 40000, 1);
        append_many(&fx, 2, 1, 10, 1);
        append_many(&fx, 3, 1, i == 5 ? 40000 : 10, 1);
    }
    crash_and_check(&fx, NULL);
    ck_assert(cold_run_file(&log_of(&fx, 1)->runs[0]).is_in_place);
    ck_assert_uint_eq(log_of(&fx, 2)->runs_count, 1);
    ck_assert(!cold_run_file(&log_of(&fx, 2)->runs[0]).is_in_place);
    ck_assert_uint_eq(log_of(&fx, 3)->runs_count, 2);
    ck_assert(cold_run_file(&log_of(&fx, 3)->runs[1]).is_in_place);
}
END_TEST

START_TEST(long_bursts_and_large_entries_are_written_once)
{
    start(1, FILE_BYTES);
    fill(3, _i == 0 ? 10 : 1, _i == 0 ? BODY : 10 * BODY);
    compact(&fx);
    ck_assert_uint_eq(files_in_place(), 3);
}
END_TEST

START_TEST(a_flush_leaves_a_file_in_which_each_of_very_many_groups_had_few_turns)
{
    const uint64_t file_bytes = 64 << 20;
    start(1, file_bytes);
    const uint64_t groups = 1000, turns = _i == 0 ? 15 : 60;
    struct scatter scatter = {.runs = groups};
    for (uint64_t i = 0; i < groups * turns; i++) {
        scatter_add(&scatter, fx.store, 0, file_bytes / turns);
    }
    ck_assert_int_eq(scatter_is_urgent(&scatter, fx.store, file_bytes), _i == 1);
}
END_TEST

START_TEST(files_that_pile_up_are_sorted_only_when_the_node_is_idle)
{
    start(1, FILE_BYTES);
    fill(10, 1, BODY);
    settle(&fx);
    ck_assert_uint_eq(files_in_place(), 3);
    for (int second = 0; second < 20; second++) {
        if (_i == 0) {
            append(&fx, 1, 1, 3 * BODY);
        } else {
            check_group(&fx, 1);
        }
        pass_seconds(1, 1);
    }
    ck_assert_uint_eq(files_in_place(), 3);
    compact(&fx);
    ck_assert_uint_eq(files_in_place(), 0);
    crash_and_check(&fx, NULL);
}
END_TEST

START_TEST(nothing_is_sorted_while_the_disk_is_short_of_space)
{
    start(1, FILE_BYTES);
    fill(1, 1, BODY);
    atomic_store(&fx.store->shared_is_short, true);
    compact(&fx);
    ck_assert_uint_eq(files_in_place(), 1);
    atomic_store(&fx.store->shared_is_short, false);
    compact(&fx);
    ck_assert_uint_eq(files_in_place(), 0);
}
END_TEST

START_TEST(a_file_stays_in_place_if_its_copy_finds_no_room)
{
    start(1, FILE_BYTES);
    fill(1, 1, BODY);
    sim_disk_set_budget(fx.disk, sim_disk_used(fx.disk) + FILE_BYTES / 2);
    settle(&fx);
    store_worker_room(fx.workers[0]);
    pass_seconds(2, 1);
    ck_assert_uint_eq(fx.retired_count, 1);
    ck_assert_uint_eq(files_in_place(), 1);
    check_all(&fx);
}
END_TEST

START_TEST(interleaved_entries_that_a_start_finds_in_the_wal_are_sorted)
{
    start(1, FILE_BYTES);
    for (uint64_t i = 0; i < 120; i++) {
        append_many(&fx, 1 + i % GROUPS_MAX, 1, BODY, 1);
    }
    crash_and_check(&fx, NULL);
    write_hard_state(&fx, 1, 2, 0);
    settle(&fx);
    ck_assert_uint_eq(log_of(&fx, 1)->window_count, 0);
    ck_assert_uint_eq(files_in_place(), 0);
    crash_and_check(&fx, NULL);
}
END_TEST

START_TEST(a_worker_that_lags_does_not_make_a_backlog_exist_twice)
{
    enum { FILES = 30 };
    start_unsorted(3, FILES, FILE_BYTES);
    for (uint64_t group = 4; _i == 1 && group <= GROUPS_MAX; group++) {  // Then it is compacted instead.
        settle_messages(&fx, group, 1, fx.models[group].last);
        request_snapshot(group, fx.models[group].last);
    }
    pass_seconds(1, 0);
    const uint64_t bound = sim_disk_used(fx.disk) + 5 * FILE_BYTES;
    ck_assert_uint_le(pass_seconds(100, 2), bound);
    ck_assert_uint_eq(files_in_place(), FILES);
    ck_assert_uint_le(pass_seconds(600, 3), bound);
    ck_assert_uint_eq(files_in_place(), 0);
    check_all(&fx);
}
END_TEST

START_TEST(copying_waits_for_the_removal_of_what_was_copied)
{
    struct test_exec stalled = {.base.submit = on_exec};
    list_init(&stalled.waiting);
    start_unsorted(1, 6, FILE_BYTES);
    fx.workers[0]->hooks.removal = &stalled.base;
    pass_seconds(100, 1);
    ck_assert_uint_eq(files_in_place(), 4);
    fx.workers[0]->hooks.removal = &fx.execs[0].base;
    list_splice(&fx.execs[0].waiting, &stalled.waiting);
    compact(&fx);
    ck_assert_uint_eq(files_in_place(), 0);
}
END_TEST

START_TEST(all_workers_together_take_half_of_a_slow_disk)
{
    enum { JOB_MS = 200, STEP_MS = 10 };
    start_unsorted((uint32_t)_i, 2, FILE_BYTES);
    uint64_t busy_ms = 0, free_ms = 0;
    while (files_in_place() > 0) {
        for (uint32_t i = 0; i < fx.workers_count; i++) {
            (void)store_worker_tidy(fx.workers[i], fx.now);
            if (fx.workers[i]->compacting.job != NULL && !list_is_empty(&fx.execs[i].waiting)) {
                fx.now += JOB_MS * NS_PER_MS;
                busy_ms += JOB_MS;
            }
            settle(&fx);
            (void)store_worker_tidy(fx.workers[i], fx.now);
        }
        fx.now += STEP_MS * NS_PER_MS;
        free_ms += fx.store->shared_compactions > 0 ? STEP_MS : 0;
    }
    ck_assert_uint_gt(busy_ms, 32 * JOB_MS);
    ck_assert_uint_ge(free_ms, busy_ms * 8 / 10);  // No rest follows a compaction's last slice.
}
END_TEST

// The bits of `_i` choose the flush or the idle node, and a power cut or an error.
START_TEST(a_power_cut_or_an_error_at_any_step_loses_nothing)
{
    for (uint64_t step = 0;; step++) {
        struct rng rng;
        rng_seed(&rng, step);
        if (_i & 1) {
            start_unsorted(2, 1, FILE_BYTES / 2);
        } else {
            start(2, FILE_BYTES / 4);
            fill(1, 1, BODY / 4);
        }
        if (_i & 2) {
            failing_begin(fx.config.disk, step);
        } else {
            sim_disk_crash_after(fx.disk, step);
        }
        compact(&fx);
        const bool has_struck = _i & 2 ? failing_end(fx.config.disk) : is_dead(&fx);
        ck_assert(is_dead(&fx) || (files_in_place() == 0 && fx.damaged_count == 0));
        crash_and_check(&fx, &rng);
        compact(&fx);
        check_all(&fx);
        if (!has_struck) {
            ck_assert_uint_gt(step, 20);
            return;
        }
        fixture_deinit(&fx);
    }
}
END_TEST

int main(void)
{
    Suite *s = suite_create("store, sorting");
    TCase *t = tcase_create("sorting");
    tcase_add_checked_fixture(t, NULL, teardown);
    tcase_set_timeout(t, 240);
    tcase_add_test(t, one_of_many_interleaved_groups_is_read_with_few_requests_and_little_else);
    tcase_add_test(t, a_backlog_that_several_workers_sorted_stays_until_it_is_drained);
    tcase_add_test(t, a_quiet_group_is_copied_out_of_a_file_that_a_flood_keeps);
    tcase_add_loop_test(t, long_bursts_and_large_entries_are_written_once, 0, 2);
    tcase_add_loop_test(t, a_flush_leaves_a_file_in_which_each_of_very_many_groups_had_few_turns, 0, 2);
    tcase_add_loop_test(t, files_that_pile_up_are_sorted_only_when_the_node_is_idle, 0, 2);
    tcase_add_test(t, nothing_is_sorted_while_the_disk_is_short_of_space);
    tcase_add_test(t, a_file_stays_in_place_if_its_copy_finds_no_room);
    tcase_add_test(t, interleaved_entries_that_a_start_finds_in_the_wal_are_sorted);
    tcase_add_loop_test(t, a_worker_that_lags_does_not_make_a_backlog_exist_twice, 0, 2);
    tcase_add_test(t, copying_waits_for_the_removal_of_what_was_copied);
    tcase_add_loop_test(t, all_workers_together_take_half_of_a_slow_disk, 1, WORKERS_MAX + 1);
    tcase_add_loop_test(t, a_power_cut_or_an_error_at_any_step_loses_nothing, 0, 4);
    suite_add_tcase(s, t);
    SRunner *r = srunner_create(s);
    srunner_run_all(r, CK_NORMAL);
    const int failed = srunner_ntests_failed(r);
    srunner_free(r);
    return failed == 0 ? 0 : 1;
}
