// SPDX-License-Identifier: Apache-2.0
// links: consensus/chunklog consensus/wal node/base tests/sim
// Small writes share the syncs of the journal, which brings them back after a power loss.
#include "tests/unit/consensus/chunklog_fixture.h"
#include "tests/unit/consensus/failing_disk.h"

#define FIRST_FILE CHUNK_ROOT "/" CHUNK_JOURNAL_SECOND
#define SECOND_FILE CHUNK_ROOT "/" CHUNK_JOURNAL_FIRST
enum { LARGE_FILES = 1 << 20, SMALL_FILES = 1500, HEADER_BYTES = 32, RECORD_BYTES = 56 + CHUNK_BYTES };

static void share(uint32_t journal_bytes, uint64_t seed)
{
    set_up(CHUNKLOG_SYNC_COMMIT, seed);
    fx.journal_bytes = journal_bytes;
    restart(false);
}

static void commit_singly(uint64_t last, uint64_t epoch)
{
    while (fx.status->last.index < last) {
        commit_through(fx.status->last.index + 1, epoch);
    }
}

static uint64_t syncs(void)
{
    return sim_disk_counters(fx.disk)->syncs;
}

// Of what was not synced in the first segment, the worst that a power loss can leave.
static void lose_power_and_all_but(uint64_t chunks)
{
    sim_disk_crash(fx.disk, &fx.rng);
    sim_disk_cut(fx.disk, chunk_file_path(ID, 1, CHUNK_FILE_SEGMENT).text,
                 SEGMENT_HEADER_BYTES + chunks * CHUNK_BYTES, false);
    fx.boot++;
    stop();
}

static void append_to_each(struct chunklog **logs, size_t count, uint64_t index)
{
    struct chunk c;
    const struct chunk_slice slice = make_chunk(index, 1, &c);
    for (size_t i = 0; i < count; i++) {
        chunklog_append(logs[i], &c, slice);
    }
    chunk_buf_release(slice.buf);
    settle();
}

START_TEST(the_small_writes_of_many_logs_take_one_sync)
{
    static const struct chunklog_callbacks callbacks = {fx_opened, fx_advanced, fx_repaired};
    enum { LOGS = 50 };
    const bool is_shared = _i;
    share(is_shared ? LARGE_FILES : 0, 1);
    struct chunklog *logs[LOGS];
    for (uint64_t i = 0; i < LOGS; i++) {
        const struct chunklog_options options = {{2000 + i, 3000 + i}, CHUNKLOG_SYNC_COMMIT, .is_new = true};
        logs[i] = chunklog_open(fx.store, &options, &callbacks, NULL);
    }
    settle();
    append_to_each(logs, LOGS, 1);
    append_to_each(logs, LOGS, 2);  // This creates the journal.
    const uint64_t before = syncs();
    append_to_each(logs, LOGS, 3);
    ck_assert_uint_eq(syncs() - before, is_shared ? 1 : LOGS);
    ck_assert(sim_disk_exists(fx.disk, FIRST_FILE) == is_shared);
    for (size_t i = 0; i < LOGS; i++) {
        ck_assert_uint_eq(chunklog_status(logs[i])->stored, 3);
    }
    tear_down();
}
END_TEST

static enum rc (*real_sync)(struct disk_file *f);
static uint64_t sync_ns;

static enum rc sync_slowly(struct disk_file *f)
{
    fx.now += sync_ns;
    return real_sync(f);
}

// Only syncs that overlap go to the executor of awaited ones, besides that of each segment's first chunk.
START_TEST(syncs_overlap_only_on_a_slow_disk)
{
    share(LARGE_FILES, 1);
    real_sync = sim_disk_base(fx.disk)->sync;
    sim_disk_base(fx.disk)->sync = sync_slowly;
    sync_ns = _i ? 2000000 : 500000;
    commit_singly(41, 1);
    fx.awaited_syncs = 0;
    commit_singly(44, 1);
    ck_assert_uint_eq(fx.awaited_syncs, _i ? 3 : 0);
    for (int i = 0; i < 4; i++) {
        ck_assert(chunk_journal_begin_overlap(fx.journal) == (i < 3));
    }
    commit_singly(48, 1);
    restart(true);
    ck_assert_uint_eq(fx.status->last.index, 48);
    tear_down();
}
END_TEST

START_TEST(the_journal_brings_back_what_the_segment_has_lost)
{
    share(LARGE_FILES, 1);
    commit_singly(4, 1);
    lose_power_and_all_but(1);
    start(false);
    ck_assert_uint_eq(fx.status->last.index, 4);
    ck_assert(fx.status->is_complete);
    ck_assert(!sim_disk_exists(fx.disk, FIRST_FILE));
    restart(true);
    ck_assert_uint_eq(fx.status->last.index, 4);
    assert_all_readable();
    tear_down();
}
END_TEST

// A volume can lose its cache while the kernel keeps running, and the boot file then shows nothing.
START_TEST(the_journal_is_written_again_without_a_reboot)
{
    share(LARGE_FILES, 1);
    ck_assert_int_eq(chunk_file_sync(sim_disk_base(fx.disk), (struct chunk_path){CHUNK_ROOT "/boot"}), RC_OK);
    commit_singly(4, 1);
    lose_power_and_all_but(1);
    fx.boot--;
    start(false);
    ck_assert_uint_eq(fx.status->last.index, 4);
    assert_all_readable();
    tear_down();
}
END_TEST

START_TEST(a_file_that_is_deleted_while_in_use_is_replaced)
{
    share(LARGE_FILES, (uint64_t)_i);
    commit_singly(2, 1);
    struct disk *disk = sim_disk_base(fx.disk);
    ck_assert_int_eq(disk->unlink(disk, FIRST_FILE), RC_OK);
    commit_singly(3, 1);
    pass_seconds(2);
    commit_singly(8, 1);
    ck_assert_uint_eq(fx.status->stored, 8);
    restart(true);
    ck_assert_uint_eq(fx.status->last.index, 8);
    assert_all_readable();
    tear_down();
}
END_TEST

static void run_until_the_disk_dies(void)
{
    while (!sim_disk_is_dead(fx.disk) && run_one_job()) {
    }
}

// The files take turns every few chunks, and one chunk in seven is too large for them. Some seeds crash only
// the process first.
START_TEST(a_power_loss_at_any_step_keeps_what_was_stored)
{
    share(SMALL_FILES, (uint64_t)_i);
    uint64_t stored = 0;
    sim_disk_crash_after(fx.disk, (uint64_t)_i);
    for (uint64_t index = 1; index <= 30 && !sim_disk_is_dead(fx.disk); index++) {
        fx.data_bytes = index % 7 == 0 ? 40000 : DATA_BYTES;
        append_through(index, 1);
        for (uint64_t jobs = 1 + rng_below(&fx.rng, 4); jobs > 0 && !sim_disk_is_dead(fx.disk); jobs--) {
            run_one_job();
        }
        stored = fx.status->stored;
    }
    run_until_the_disk_dies();
    if (_i % 3 == 0) {
        restart(false);
    }
    restart(true);
    ck_assert_uint_ge(fx.status->last.index, stored);
    assert_all_readable();
    tear_down();
}
END_TEST

START_TEST(a_recovery_that_fails_at_any_call_is_repeated)
{
    for (uint64_t calls = 0, has_failed = true; has_failed; calls++) {
        share(SMALL_FILES, 1);
        commit_singly(4, 1);
        sim_disk_crash(fx.disk, &fx.rng);
        fx.boot++;
        stop();
        failing_begin(sim_disk_base(fx.disk), calls);
        start(false);
        has_failed = failing_end(sim_disk_base(fx.disk));
        pass_seconds(2);
        ck_assert_uint_eq(fx.status->last.index, 4);
        assert_all_readable();
        tear_down();
    }
}
END_TEST

START_TEST(chunks_that_were_cut_do_not_come_back)
{
    share(_i % 2 ? SMALL_FILES : LARGE_FILES, (uint64_t)_i);
    commit_through(1, 1);
    for (uint64_t index = 2; index <= 4; index++) {
        append_through(index, 1);
        settle();
    }
    chunklog_cut(fx.log, 3);
    settle();
    fx.data_bytes = _i % 4 < 2 ? 40000 : 100;
    commit_through(3, 2);
    restart(true);
    ck_assert_uint_eq(fx.status->last.index, 3);
    ck_assert_uint_eq(fx.status->last_epoch, 2);
    ck_assert(fx.status->is_complete);
    assert_all_readable();
    tear_down();
}
END_TEST

START_TEST(segments_that_have_expired_do_not_come_back)
{
    share(LARGE_FILES, 1);
    commit_singly(7, 1);
    retain(0, INT64_MAX);
    restart(true);
    ck_assert(!has_segment(1));
    ck_assert_uint_eq(fx.status->base.index, 4);
    ck_assert_uint_eq(fx.status->last.index, 7);
    tear_down();
}
END_TEST

START_TEST(the_files_do_not_grow_with_what_is_written)
{
    share(SMALL_FILES, 1);
    commit_singly(200, 1);
    const uint64_t index_bytes = fx.status->segments * SEGMENT_HEADER_BYTES + 200 * INDEX_RECORD_BYTES;
    const uint64_t others = sim_disk_used(fx.disk) - fx.status->bytes - index_bytes;
    ck_assert_uint_gt(others, 2 * SMALL_FILES);
    ck_assert_uint_lt(others, 2 * (SMALL_FILES + RECORD_BYTES) + 500);
    tear_down();
}
END_TEST

static enum rc open_no_segment(struct disk *d, const char *path, int flags, struct disk_file **out)
{
    return flags == DISK_READ ? RC_INACCESSIBLE : failing.real.open(d, path, flags, out);
}

// A segment that cannot be opened may exist.
START_TEST(a_file_grows_only_for_segments_that_still_exist)
{
    enum { SEGMENTS = 200, FILE_BYTES = 300 * RECORD_BYTES };
    static const struct {
        uint64_t existing, growth;
        bool is_inaccessible;
    } cases[] = {{0, 1, false}, {63, 1, false}, {64, 2, false}, {SEGMENTS, 4, false}, {SEGMENTS, 4, true}};
    share(FILE_BYTES, 1);
    commit_through(1, 1);
    struct disk *disk = sim_disk_base(fx.disk);
    for (uint64_t i = 0; i < cases[_i].existing; i++) {
        struct disk_file *f;
        const struct chunk_path path = chunk_file_path(ID, 2 + i, CHUNK_FILE_SEGMENT);
        ck_assert_int_eq(disk->open(disk, path.text, DISK_WRITE | DISK_CREATE, &f), RC_OK);
        disk->close(f);
    }
    failing.real = *disk;
    disk->open = cases[_i].is_inaccessible ? open_no_segment : disk->open;
    uint8_t bytes[CHUNK_BYTES] = {};
    struct chunk_journal_write write = {ID, 2, .iov = &(struct iovec){bytes, sizeof(bytes)}, .count = 1};
    uint64_t records = 0;
    while (!chunk_journal_append(fx.journal, &write).must_reclaim) {
        write.first_index = 2 + ++records % SEGMENTS;
    }
    disk->open = failing.real.open;
    ck_assert_uint_eq(records * RECORD_BYTES, cases[_i].growth * FILE_BYTES);
    tear_down();
}
END_TEST

START_TEST(a_write_for_which_the_journal_has_no_room_is_synced_by_itself)
{
    share(LARGE_FILES, (uint64_t)_i);
    commit_through(1, 1);
    sim_disk_set_budget(fx.disk, sim_disk_used(fx.disk) + 4 * CHUNK_BYTES);
    commit_singly(3, 1);
    ck_assert_uint_eq(fx.status->stored, 3);
    restart(true);
    ck_assert_uint_eq(fx.status->last.index, 3);
    tear_down();
}
END_TEST

// Retention frees nothing while a log is not open.
START_TEST(a_log_opens_on_a_full_disk_that_has_left_a_file_without_a_header)
{
    share(LARGE_FILES, 1);
    commit_through(1, 1);
    sim_disk_set_budget(fx.disk, sim_disk_used(fx.disk) + CHUNK_BYTES + INDEX_RECORD_BYTES);
    commit_through(2, 1);
    ck_assert(sim_disk_exists(fx.disk, FIRST_FILE));
    restart(false);
    ck_assert_uint_eq(fx.status->last.index, 2);
    tear_down();
}
END_TEST

// Four records end where the zeros that were first written ahead do.
START_TEST(a_log_is_cut_on_a_full_disk)
{
    share(LARGE_FILES, 1);
    fx.data_bytes = LARGE_FILES / 8 / 4 - (RECORD_BYTES - DATA_BYTES);
    for (uint64_t index = 1; index <= 6; index++) {
        append_through(index, 1);
        settle();
    }
    sim_disk_set_budget(fx.disk, sim_disk_used(fx.disk));
    chunklog_cut(fx.log, 6);
    settle();
    ck_assert_uint_eq(fx.status->last.index, 5);
    tear_down();
}
END_TEST

START_TEST(damage_to_what_was_synced_makes_the_log_incomplete)
{
    static const uint64_t places[] = {8, HEADER_BYTES, HEADER_BYTES + 44, HEADER_BYTES + RECORD_BYTES + 300,
                                      HEADER_BYTES + 2 * RECORD_BYTES + 300};
    share(LARGE_FILES, 1);
    commit_singly(4, 1);
    lose_power_and_all_but(1);
    sim_disk_flip_bit(fx.disk, FIRST_FILE, places[_i], 0);
    start(false);
    ck_assert_uint_eq(fx.status->last.index, _i < 3 ? 1 : _i - 1);
    ck_assert(!fx.status->is_complete);
    restart(true);
    ck_assert(!fx.status->is_complete);
    tear_down();
}
END_TEST

START_TEST(a_record_that_a_killed_process_has_left_unfinished_is_no_loss)
{
    share(LARGE_FILES, 1);
    commit_singly(4, 1);
    sim_disk_cut(fx.disk, FIRST_FILE, HEADER_BYTES + 2 * RECORD_BYTES + 300, true);
    restart(false);
    ck_assert_uint_eq(fx.status->last.index, 4);
    ck_assert(fx.status->is_complete);
    tear_down();
}
END_TEST

static void delete_file(const char *path)
{
    struct disk *disk = sim_disk_base(fx.disk);
    const enum rc rc = disk->unlink(disk, path);
    ck_assert(rc == RC_OK || rc == RC_NO_FILE);
    ck_assert_int_eq(disk->sync_dir(disk, CHUNK_ROOT), RC_OK);
}

START_TEST(a_missing_journal_makes_the_log_incomplete)
{
    static const char *const paths[] = {FIRST_FILE, SECOND_FILE, CHUNK_ROOT "/boot", CHUNK_ROOT "/used"};
    share(LARGE_FILES, 1);
    commit_singly(4, 1);
    lose_power_and_all_but(1);
    for (int i = 0; i <= _i; i++) {
        delete_file(paths[i]);
    }
    start(false);
    ck_assert_uint_eq(fx.status->last.index, 1);
    ck_assert(!fx.status->is_complete);
    restart(true);
    ck_assert(!fx.status->is_complete);
    chunklog_set_complete(fx.log);
    settle();
    restart(true);
    ck_assert(fx.status->is_complete);
    tear_down();
}
END_TEST

START_TEST(a_file_that_is_cut_short_or_zeroed_makes_the_log_incomplete)
{
    static const uint64_t sizes[] = {0, 0, 10, HEADER_BYTES, HEADER_BYTES + 20, HEADER_BYTES + RECORD_BYTES};
    share(LARGE_FILES, 1);
    commit_singly(4, 1);
    lose_power_and_all_but(1);
    sim_disk_cut(fx.disk, FIRST_FILE, sizes[_i], _i == 0);
    start(false);
    ck_assert_uint_eq(fx.status->last.index, _i == 5 ? 2 : 1);
    ck_assert(!fx.status->is_complete);
    tear_down();
}
END_TEST

START_TEST(a_missing_journal_is_not_forgotten_by_a_start_that_is_interrupted)
{
    share(LARGE_FILES, (uint64_t)_i);
    commit_singly(4, 1);
    lose_power_and_all_but(1);
    delete_file(FIRST_FILE);
    sim_disk_crash_after(fx.disk, (uint64_t)_i);
    start(false);
    restart(true);
    ck_assert(!fx.status->is_complete);
    tear_down();
}
END_TEST

// Another log makes the journal, and an orderly stop or the next start removes it. The power fails at each
// step of that, in half of the runs after the process has been killed there and started again.
START_TEST(a_journal_that_nobody_has_touched_never_counts_as_missing)
{
    static const struct chunklog_callbacks callbacks = {fx_opened, fx_advanced, fx_repaired};
    const struct chunklog_options options = {{2000, 3000}, CHUNKLOG_SYNC_COMMIT, .is_new = true};
    for (uint64_t steps = 0, was_interrupted = true; was_interrupted; steps++) {
        share(LARGE_FILES, (uint64_t)_i);
        commit_through(1, 1);
        struct chunklog *other = chunklog_open(fx.store, &options, &callbacks, NULL);
        settle();
        append_to_each(&other, 1, 1);
        pass_seconds(31);
        sim_disk_crash_after(fx.disk, steps);
        append_to_each(&other, 1, 2);
        if (_i % 2 == 0 && chunk_store_sync_all(fx.store, UINT64_MAX)) {
            chunk_journal_end(fx.journal);
        } else if (!sim_disk_is_dead(fx.disk)) {
            stop();
            start(false);
        }
        was_interrupted = sim_disk_is_dead(fx.disk);
        if (_i % 4 < 2) {
            restart(false);
        }
        restart(true);
        ck_assert(fx.status->is_complete);
        tear_down();
    }
}
END_TEST

START_TEST(chunks_that_were_cut_do_not_come_back_when_their_revocation_is_lost)
{
    share(LARGE_FILES, 1);
    commit_through(1, 1);
    for (uint64_t index = 2; index <= 4; index++) {
        append_through(index, 1);
        settle();
    }
    chunklog_cut(fx.log, 3);
    settle();
    commit_through(3, 2);
    pass_seconds(31);
    sim_disk_cut(fx.disk, FIRST_FILE, HEADER_BYTES + 3 * RECORD_BYTES, false);
    restart(true);
    ck_assert_uint_eq(fx.status->last.index, 3);
    ck_assert_int_eq(read_files(CHUNKLOG_READ_INDEX, 3), RC_OK);
    ck_assert_uint_eq(fx.first_read.epoch, 2);
    tear_down();
}
END_TEST

START_TEST(records_are_found_throughout_a_large_file)
{
    share(LARGE_FILES, 1);
    fx.data_bytes = 20000;
    commit_singly(64, 1);
    restart(true);
    ck_assert_uint_eq(fx.status->last.index, 64);
    ck_assert(fx.status->is_complete);
    assert_all_readable();
    tear_down();
}
END_TEST

int main(void)
{
    TCase *tc = tcase_create("journal");
    tcase_add_loop_test(tc, the_small_writes_of_many_logs_take_one_sync, 0, 2);
    tcase_add_loop_test(tc, syncs_overlap_only_on_a_slow_disk, 0, 2);
    tcase_add_test(tc, the_journal_brings_back_what_the_segment_has_lost);
    tcase_add_test(tc, the_journal_is_written_again_without_a_reboot);
    tcase_add_loop_test(tc, a_file_that_is_deleted_while_in_use_is_replaced, 0, 4);
    tcase_add_loop_test(tc, a_power_loss_at_any_step_keeps_what_was_stored, 0, 150);
    tcase_add_test(tc, a_recovery_that_fails_at_any_call_is_repeated);
    tcase_add_loop_test(tc, chunks_that_were_cut_do_not_come_back, 0, 16);
    tcase_add_test(tc, segments_that_have_expired_do_not_come_back);
    tcase_add_test(tc, the_files_do_not_grow_with_what_is_written);
    tcase_add_loop_test(tc, a_file_grows_only_for_segments_that_still_exist, 0, 5);
    tcase_add_loop_test(tc, a_write_for_which_the_journal_has_no_room_is_synced_by_itself, 0, 4);
    tcase_add_test(tc, a_log_opens_on_a_full_disk_that_has_left_a_file_without_a_header);
    tcase_add_test(tc, a_log_is_cut_on_a_full_disk);
    tcase_add_loop_test(tc, damage_to_what_was_synced_makes_the_log_incomplete, 0, 5);
    tcase_add_test(tc, a_record_that_a_killed_process_has_left_unfinished_is_no_loss);
    tcase_add_loop_test(tc, a_missing_journal_makes_the_log_incomplete, 0, 4);
    tcase_add_loop_test(tc, a_file_that_is_cut_short_or_zeroed_makes_the_log_incomplete, 0, 6);
    tcase_add_loop_test(tc, a_missing_journal_is_not_forgotten_by_a_start_that_is_interrupted, 0, 30);
    tcase_add_loop_test(tc, a_journal_that_nobody_has_touched_never_counts_as_missing, 0, 16);
    tcase_add_test(tc, chunks_that_were_cut_do_not_come_back_when_their_revocation_is_lost);
    tcase_add_test(tc, records_are_found_throughout_a_large_file);
    return suite_run("journal", tc);
}
