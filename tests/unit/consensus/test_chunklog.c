// SPDX-License-Identifier: Apache-2.0
// links: consensus/chunklog consensus/wal node/base tests/sim
// The chunk log: lookups, recovery, cutting, retention and damage.
#include "node/base/crc32c.h"
#include "tests/unit/consensus/chunklog_fixture.h"

static void flip(uint64_t first_index, enum chunk_file_kind kind, uint64_t position)
{
    sim_disk_flip_bit(fx.disk, chunk_file_path(ID, first_index, kind).text, position, 0);
}

START_TEST(chunks_are_found_by_offset_and_by_time)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(10, 1);
    for (uint64_t offset = 0; offset < 100; offset++) {
        ck_assert_int_eq(read_files(CHUNKLOG_READ_OFFSET, offset), RC_OK);
        ck_assert_uint_eq(fx.first_read.first_offset, offset / 10 * 10);
    }
    const int64_t times[][2] = {{-5, 0}, {1000, 0}, {1001, 10}, {4001, 40}, {10000, 90}, {10001, 100}};
    for (size_t i = 0; i < sizeof(times) / sizeof(times[0]); i++) {
        ck_assert_int_eq(read_files(CHUNKLOG_READ_TIMESTAMP, (uint64_t)times[i][0]), RC_OK);
        ck_assert_uint_eq(fx.result.offset, times[i][1]);
    }
    tear_down();
}
END_TEST

START_TEST(a_read_by_offset_stops_at_the_commit_index)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    append_through(4, 1);
    chunklog_commit(fx.log, 2);
    struct chunk_slice slices[4];
    uint64_t last;
    const struct chunklog_read read = {.kind = CHUNKLOG_READ_OFFSET, .from = 0, .max_bytes = 1 << 20};
    ck_assert_uint_eq(chunklog_peek(fx.log, &read, slices, 4, &last), 2);
    settle();
    ck_assert_int_eq(read_files(CHUNKLOG_READ_OFFSET, 0), RC_OK);
    ck_assert_uint_eq(fx.result.last_index, 2);
    tear_down();
}
END_TEST

START_TEST(a_killed_process_finds_everything_and_its_epochs)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(2, 1);
    commit_through(4, 3);
    commit_through(10, 7);
    restart(false);
    ck_assert(fx.status->is_complete);
    ck_assert_uint_eq(fx.status->last.index, 10);
    ck_assert_uint_eq(fx.status->last.end_offset, 100);
    ck_assert_int_eq(fx.status->last.chunk_id, 90);
    ck_assert_uint_eq(fx.status->bytes, 3 * SEGMENT_HEADER_BYTES + 10 * CHUNK_BYTES);
    ck_assert_uint_eq(fx.runs_count, 3);
    ck_assert_mem_eq(fx.runs, ((struct term_run[]){{1, 1}, {3, 3}, {5, 7}}), 3 * sizeof(struct term_run));
    tear_down();
}
END_TEST

// Chunks 5 to 7 are the first write to their segment, so the index is still empty when the process dies.
START_TEST(a_write_that_a_kill_tore_leaves_the_log_complete)
{
    const uint64_t written[] = {0, 20, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 20, 3 * CHUNK_BYTES - 1};
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(7, 1);
    struct open_segment s;
    ck_assert_int_eq(segment_open_files(sim_disk_base(fx.disk), ID, 5, DISK_WRITE, &s), RC_OK);
    ck_assert_int_eq(s.disk->truncate(s.index, 0), RC_OK);
    ck_assert_int_eq(s.disk->truncate(s.data, SEGMENT_HEADER_BYTES + written[_i]), RC_OK);
    segment_close_files(&s);
    restart(false);
    ck_assert(fx.status->is_complete);
    ck_assert_uint_eq(fx.status->last.index, 4 + written[_i] / CHUNK_BYTES);
    tear_down();
}
END_TEST

// The damage hits the magic, the length or the trailer of each chunk of the newest segment in turn.
START_TEST(a_damaged_chunk_without_an_index_makes_the_log_incomplete)
{
    const uint64_t places[] = {0, 37, CHUNK_BYTES - 1}, before = (uint64_t)_i / 3;
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(7, 1);
    flip(5, CHUNK_FILE_SEGMENT, SEGMENT_HEADER_BYTES + before * CHUNK_BYTES + places[_i % 3]);
    struct disk *disk = sim_disk_base(fx.disk);
    ck_assert_int_eq(disk->unlink(disk, chunk_file_path(ID, 5, CHUNK_FILE_INDEX).text), RC_OK);
    restart(false);
    ck_assert(!fx.status->is_complete);
    ck_assert_uint_eq(fx.status->last.index, 4 + before);
    tear_down();
}
END_TEST

START_TEST(a_sync_is_awaited_only_if_chunks_are_not_stored_before_it)
{
    const enum chunklog_sync sync = (enum chunklog_sync)_i;
    set_up(sync, 1);
    fx.awaited_syncs = 0;
    commit_through(2, 1);
    pass_seconds(2);
    ck_assert_uint_eq(fx.awaited_syncs, sync == CHUNKLOG_SYNC_COMMIT);
    tear_down();
}
END_TEST

// The power fails after a different number of jobs for each seed.
START_TEST(a_power_loss_leaves_a_valid_prefix_with_all_that_was_synced)
{
    const enum chunklog_sync sync = (enum chunklog_sync)(_i % 3);
    set_up(sync, (uint64_t)_i);
    commit_through(5, 1);
    pass_seconds(sync == CHUNKLOG_SYNC_INTERVAL ? 2 : 31);
    append_through(14, 1);
    for (int jobs = _i / 3 % 8; jobs > 0; jobs--) {
        run_one_job();
    }
    const uint64_t promised = sync == CHUNKLOG_SYNC_COMMIT ? fx.status->stored : 5;
    restart(true);
    ck_assert_uint_ge(fx.status->last.index, promised);
    ck_assert(!fx.status->is_complete || sync == CHUNKLOG_SYNC_COMMIT);
    assert_all_readable();
    commit_through(16, 2);
    restart(false);
    ck_assert_uint_eq(fx.status->last.index, 16);
    assert_all_readable();
    tear_down();
}
END_TEST

START_TEST(damage_costs_a_log_that_syncs_no_later_chunks_unless_the_power_has_failed)
{
    set_up(CHUNKLOG_SYNC_COMMIT, 1);
    commit_through(4, 1);
    sim_disk_flip_bit(fx.disk, chunk_file_path(ID, 1, CHUNK_FILE_SEGMENT).text, CHUNK_BYTES + 200, 0);
    restart(_i);
    ck_assert_uint_eq(fx.status->last.index, _i ? 1 : 4);
    ck_assert(fx.status->is_complete != _i);
    tear_down();
}
END_TEST

START_TEST(a_log_stays_incomplete_across_restarts_until_it_has_caught_up)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(3, 1);
    restart(true);
    restart(false);
    ck_assert(!fx.status->is_complete);
    chunklog_set_complete(fx.log);
    settle();
    restart(false);
    ck_assert(fx.status->is_complete);
    tear_down();
}
END_TEST

START_TEST(a_log_that_never_wrote_a_chunk_is_complete_even_after_a_power_loss)
{
    set_up(CHUNKLOG_SYNC_NONE, (uint64_t)_i);
    restart(true);
    ck_assert(fx.status->is_complete);
    tear_down();
}
END_TEST

// The power fails after a different number of jobs for each seed.
START_TEST(a_log_that_stored_a_chunk_and_lost_all_its_files_is_incomplete)
{
    set_up(CHUNKLOG_SYNC_NONE, (uint64_t)_i);
    append_through(1, 1);
    for (int jobs = _i % 4; jobs > 0; jobs--) {
        run_one_job();
    }
    const bool has_stored = fx.status->stored > 0;
    ck_assert(has_stored || _i % 4 < 3);
    struct disk *disk = sim_disk_base(fx.disk);
    ck_assert_int_eq(segment_unlink(disk, ID, 1), RC_OK);
    ck_assert_int_eq(disk->unlink(disk, chunk_file_path(ID, 0, CHUNK_FILE_STATE).text), RC_OK);
    restart(_i % 8 < 4);
    ck_assert(!has_stored || !fx.status->is_complete);
    tear_down();
}
END_TEST

START_TEST(an_orderly_stop_keeps_a_log_complete_across_a_reboot)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(6, 1);
    struct disk *disk = sim_disk_base(fx.disk);
    ck_assert(chunk_store_sync_all(fx.store, UINT64_MAX));
    chunk_boot_end(disk, chunk_boot_begin(disk, span_of(&fx.boot, sizeof(fx.boot)), 0));
    restart(true);
    ck_assert(fx.status->is_complete);
    ck_assert_uint_eq(fx.status->last.index, 6);
    restart(true);
    ck_assert(!fx.status->is_complete);
    tear_down();
}
END_TEST

START_TEST(cut_chunks_do_not_come_back)
{
    const uint64_t from = 1 + (uint64_t)_i;
    set_up(CHUNKLOG_SYNC_NONE, from);
    append_through(10, 1);
    pass_seconds(31);
    chunklog_cut(fx.log, from);
    settle();
    ck_assert_uint_eq(fx.status->last.index, from - 1);
    ck_assert(fx.status->is_complete);
    restart(true);
    ck_assert_uint_eq(fx.status->last.index, from - 1);
    commit_through(10, 2);
    assert_all_readable();
    ck_assert_uint_eq(fx.first_read.epoch, 2);
    tear_down();
}
END_TEST

START_TEST(a_reset_log_continues_behind_the_given_base)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(6, 1);
    chunklog_reset(fx.log, &(struct chunklog_base){.index = 20, .epoch = 4, .end_offset = 200});
    settle();
    ck_assert(!has_segment(1) && !has_segment(5));
    commit_through(22, 5);
    restart(false);
    ck_assert(fx.status->base.index == 20 && fx.status->base.epoch == 4 && fx.status->base.end_offset == 200);
    assert_all_readable();
    tear_down();
}
END_TEST

START_TEST(retention_removes_whole_committed_segments_but_never_the_newest)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    append_through(14, 1);
    commit_through(4, 1);
    retain(0, INT64_MAX);
    ck_assert_uint_eq(fx.status->segments, 4);  // The chunk that starts the second segment is not committed.
    commit_through(14, 1);
    retain(fx.status->bytes - 1, INT64_MAX);
    ck_assert(!has_segment(1) && has_segment(5));
    retain(UINT64_MAX, fx.wall_ms - 8000);
    ck_assert(has_segment(5));
    retain(UINT64_MAX, fx.wall_ms - 8001);
    ck_assert(!has_segment(5) && has_segment(9));
    retain(0, 0);
    restart(true);
    ck_assert_uint_eq(fx.status->segments, 1);
    ck_assert_uint_eq(fx.status->base.end_offset, 120);
    tear_down();
}
END_TEST

START_TEST(a_damaged_chunk_is_withheld_until_a_true_copy_repairs_it)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(6, 1);
    const uint64_t places[] = {3, CHUNK_HEADER_BYTES + 5, CHUNK_BYTES - 1};
    flip(1, CHUNK_FILE_SEGMENT, SEGMENT_HEADER_BYTES + 2 * CHUNK_BYTES + places[_i]);
    restart(false);
    ck_assert_uint_eq(fx.status->last.index, 6);
    ck_assert_int_eq(read_files(CHUNKLOG_READ_INDEX, 1), RC_OK);
    ck_assert_uint_eq(fx.result.last_index, 2);
    for (uint64_t epoch = 2; epoch >= 1; epoch--) {
        ck_assert_int_eq(read_files(CHUNKLOG_READ_INDEX, 3), RC_CORRUPT);
        ck_assert_uint_eq(fx.result.damaged_index, 3);
        struct chunk c;
        const struct chunk_slice copy = make_chunk(3, epoch, &c);
        chunklog_repair(fx.log, &c, copy);
        chunk_buf_release(copy.buf);
    }
    assert_all_readable();
    tear_down();
}
END_TEST

static void keep_result(void *ctx, const struct chunklog_result *result)
{
    fx.result = *result;
    if (result->rc == RC_OK) {
        ck_assert_uint_eq(result->slice.bytes.len, result->last_index * CHUNK_BYTES);
    }
}

// Chunk _i + 1 is damaged, if there is one.
START_TEST(a_read_ends_before_a_damaged_chunk)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(4, 1);
    if (_i < 4) {
        flip(1, CHUNK_FILE_SEGMENT, SEGMENT_HEADER_BYTES + (uint64_t)_i * CHUNK_BYTES + DATA_BYTES);
    }
    const struct chunklog_read read = {.kind = CHUNKLOG_READ_OFFSET, .max_bytes = 1 << 20};
    chunklog_read(fx.log, &read, keep_result, "", 1);
    settle();
    ck_assert_int_eq(fx.result.rc, _i == 0 ? RC_CORRUPT : RC_OK);
    ck_assert_uint_eq(_i == 0 ? fx.result.damaged_index - 1 : fx.result.last_index, (uint64_t)_i);
    tear_down();
}
END_TEST

START_TEST(a_read_ends_at_its_bound)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(4, 1);
    const struct chunklog_read read = {.kind = CHUNKLOG_READ_OFFSET, .max_bytes = 2 * CHUNK_BYTES};
    chunklog_read(fx.log, &read, keep_result, "", 1);
    settle();
    ck_assert_uint_eq(fx.result.last_index, 2);
    tear_down();
}
END_TEST

static uint32_t direct_reads;

static enum rc count_direct_read(struct disk_file *f, uint64_t offset, void *to, size_t len, size_t *got)
{
    direct_reads++;
    return sim_disk_base(fx.disk)->read(f, offset, to, len, got);
}

START_TEST(long_reads_pass_by_the_page_cache_until_readers_come_back_to_them)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    fx.data_bytes = 100001;
    commit_through(8, 1);
    sim_disk_base(fx.disk)->read_direct = count_direct_read;
    const struct {
        enum chunklog_read_kind kind;
        uint64_t from, first_index;
        uint32_t direct_reads;
    } steps[] = {{CHUNKLOG_READ_INDEX, 2, 2, 1},   {CHUNKLOG_READ_OFFSET, 10, 2, 1},
                 {CHUNKLOG_READ_OFFSET, 20, 3, 0}, {CHUNKLOG_READ_INDEX, 2, 2, 1},
                 {CHUNKLOG_READ_OFFSET, 70, 8, 1}, {CHUNKLOG_READ_OFFSET, 70, 8, 0}};
    for (size_t i = 0; i < sizeof(steps) / sizeof(steps[0]); i++) {
        direct_reads = 0;
        ck_assert_int_eq(read_files(steps[i].kind, steps[i].from), RC_OK);
        ck_assert_uint_eq(fx.first_read.index, steps[i].first_index);
        ck_assert_uint_eq(fx.result.last_index, steps[i].first_index < 5 ? 4 : 8);
        ck_assert_uint_eq(direct_reads, steps[i].direct_reads);
    }
    tear_down();
}
END_TEST

static enum rc read_ahead(uint64_t from, uint64_t through)
{
    const struct chunklog_read read = {
        .kind = CHUNKLOG_READ_AHEAD, .from = from, .through = through, .max_bytes = 1 << 20};
    chunklog_read(fx.log, &read, fx_read, "", 1);
    settle();
    return fx.result.rc;
}

START_TEST(a_read_ahead_gives_only_committed_chunks_and_rebuilds_no_index)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    append_through(4, 1);
    commit_through(3, 1);
    for (uint64_t through = 2; through <= 4; through++) {
        ck_assert_int_eq(read_ahead(2, through), RC_OK);
        ck_assert_uint_eq(fx.result.chunks, through == 2 ? 1 : 2);
        ck_assert_uint_eq(fx.result.offset, through == 2 ? 20 : 30);
    }
    flip(1, CHUNK_FILE_INDEX, index_position(1, 2));
    ck_assert_int_eq(read_ahead(2, 3), RC_CORRUPT);
    ck_assert_int_eq(read_files(CHUNKLOG_READ_OFFSET, 10), RC_OK);
    ck_assert_int_eq(read_ahead(2, 3), RC_OK);
    tear_down();
}
END_TEST

START_TEST(damage_to_an_index_or_a_header_is_cured_without_help)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(6, 1);
    flip(1, CHUNK_FILE_INDEX, index_position(1, 2) + 3);
    assert_all_readable();
    flip(1, CHUNK_FILE_SEGMENT, 10);
    flip(5, CHUNK_FILE_INDEX, 10);
    flip(5, CHUNK_FILE_INDEX, index_position(5, 6));
    restart(false);
    ck_assert(fx.status->is_complete);
    ck_assert_uint_eq(fx.status->last.index, 6);
    assert_all_readable();
    tear_down();
}
END_TEST

START_TEST(a_missing_segment_costs_the_newer_part_unless_the_replica_is_alone)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(10, 1);
    ck_assert_int_eq(segment_unlink(sim_disk_base(fx.disk), ID, 5), RC_OK);
    fx.is_alone = _i == 1;
    restart(false);
    ck_assert_uint_eq(fx.status->base.index, fx.is_alone ? 8 : 0);
    ck_assert_uint_eq(fx.status->last.index, fx.is_alone ? 10 : 4);
    ck_assert(fx.is_alone || !fx.status->is_complete);
    ck_assert(has_segment(1));
    tear_down();
}
END_TEST

// The first, a middle and the last chunk of an older segment, two in a row, and one of the newest segment.
// Each is hit in its header, its length, its data or its trailer.
START_TEST(a_replica_that_is_alone_loses_only_the_damaged_chunks_with_its_index)
{
    static const uint64_t firsts[] = {5, 6, 8, 6, 10}, counts[] = {1, 1, 1, 2, 1};
    static const uint64_t hits[] = {0, 38, 100, CHUNK_BYTES - 1};
    const uint64_t first = firsts[_i % 5], end = first + counts[_i % 5], segment = first < 9 ? 5 : 9;
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(12, 1);
    pass_seconds(31);
    for (uint64_t index = first; index < end; index++) {
        sim_disk_flip_bit(fx.disk, chunk_file_path(ID, segment, CHUNK_FILE_SEGMENT).text,
                          SEGMENT_HEADER_BYTES + (index - segment) * CHUNK_BYTES + hits[_i / 5], 7);
    }
    sim_disk_cut(fx.disk, chunk_file_path(ID, segment, CHUNK_FILE_INDEX).text, 0, false);
    fx.is_alone = true;
    restart(false);
    ck_assert_uint_eq(fx.status->base.index, 0);
    ck_assert_uint_eq(fx.status->last.end_offset, 120);
    for (uint64_t index = first; index < end; index++) {
        ck_assert_int_eq(read_files(CHUNKLOG_READ_INDEX, index), RC_CORRUPT);
        ck_assert_uint_eq(fx.result.damaged_index, index);
        chunklog_give_up(fx.log, index);
        settle();
    }
    restart(false);
    assert_all_readable();
    for (uint64_t index = 1; index <= 12; index++) {
        ck_assert_int_eq(read_files(CHUNKLOG_READ_INDEX, index), RC_OK);
        ck_assert_uint_eq(fx.first_read.entries, index < first || index >= end);
    }
    tear_down();
}
END_TEST

static enum rc refuse_listing(struct disk *disk, const char *path, void (*each)(void *ctx, const char *name),
                              void *ctx)
{
    ck_abort_msg("%s was listed", path);
    return RC_IO;
}

START_TEST(an_open_log_is_cut_reset_and_deleted_without_a_listing)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    append_through(10, 1);
    restart(false);
    sim_disk_base(fx.disk)->list = refuse_listing;
    append_through(14, 1);  // The segment of chunk 13 is cut before it is written.
    chunklog_cut(fx.log, 7);
    settle();
    ck_assert(fx.status->last.index == 6 && fx.status->is_complete);
    ck_assert(has_segment(5) && !has_segment(9) && !has_segment(13));
    chunklog_reset(fx.log, &(struct chunklog_base){.index = 20, .epoch = 4, .end_offset = 200});
    settle();
    commit_through(26, 5);
    ck_assert(!has_segment(1) && has_segment(21) && has_segment(25));
    chunklog_close(fx.log, true);
    settle();
    ck_assert(!has_segment(21) && !has_segment(25));
    tear_down();
}
END_TEST

START_TEST(deleting_a_log_removes_the_segments_that_recovery_left_aside)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(10, 1);
    ck_assert_int_eq(segment_unlink(sim_disk_base(fx.disk), ID, 5), RC_OK);
    fx.is_alone = true;
    restart(false);
    chunklog_close(fx.log, true);
    settle();
    ck_assert(!has_segment(1) && !has_segment(9));
    tear_down();
}
END_TEST

START_TEST(an_oldest_segment_that_was_removed_by_hand_counts_as_expired)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(10, 1);
    ck_assert_int_eq(segment_unlink(sim_disk_base(fx.disk), ID, 1), RC_OK);
    restart(false);
    ck_assert_uint_eq(fx.status->base.end_offset, 40);
    ck_assert_uint_eq(fx.status->last.index, 10);
    tear_down();
}
END_TEST

START_TEST(a_full_disk_delays_the_write_and_loses_nothing)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(2, 1);
    sim_disk_set_budget(fx.disk, sim_disk_used(fx.disk) + 100);
    commit_through(6, 1);
    ck_assert_uint_eq(fx.status->stored, 2);
    ck_assert(!chunk_store_has_failed(fx.store));
    sim_disk_set_budget(fx.disk, UINT64_MAX);
    pass_seconds(2);
    ck_assert_uint_eq(fx.status->stored, 6);
    assert_all_readable();
    tear_down();
}
END_TEST

START_TEST(files_of_a_later_version_are_left_alone)
{
    set_up(CHUNKLOG_SYNC_NONE, 1);
    commit_through(2, 1);
    struct buf header = {0};
    segment_header_encode(&(struct segment_header){.first_index = 1}, CHUNK_FILE_SEGMENT, &header);
    buf_patch_u32(&header, 4, CHUNK_FILES_VERSION + 1);
    buf_patch_u32(&header, header.len - 4, crc32c(0, header.ptr, header.len - 4));
    sim_disk_poke(fx.disk, chunk_file_path(ID, 1, CHUNK_FILE_SEGMENT).text, 0, header.ptr, header.len);
    const uint64_t used = sim_disk_used(fx.disk);
    restart(false);
    ck_assert_int_eq(fx.open_rc, RC_UNSUPPORTED);
    ck_assert_uint_eq(sim_disk_used(fx.disk), used);
    buf_deinit(&header);
    tear_down();
}
END_TEST

START_TEST(an_idle_log_wants_no_timer)
{
    set_up((enum chunklog_sync)_i, 1);
    commit_through(2, 1);
    pass_seconds(31);
    pass_seconds(1);
    ck_assert_uint_eq(chunk_store_turn(fx.store), UINT64_MAX);
    tear_down();
}
END_TEST

int main(void)
{
    TCase *tc = tcase_create("chunk log");
    tcase_add_test(tc, chunks_are_found_by_offset_and_by_time);
    tcase_add_test(tc, a_read_by_offset_stops_at_the_commit_index);
    tcase_add_loop_test(tc, a_read_ends_before_a_damaged_chunk, 0, 5);
    tcase_add_test(tc, a_read_ends_at_its_bound);
    tcase_add_test(tc, long_reads_pass_by_the_page_cache_until_readers_come_back_to_them);
    tcase_add_test(tc, a_read_ahead_gives_only_committed_chunks_and_rebuilds_no_index);
    tcase_add_test(tc, a_killed_process_finds_everything_and_its_epochs);
    tcase_add_loop_test(tc, a_write_that_a_kill_tore_leaves_the_log_complete, 0, 6);
    tcase_add_loop_test(tc, a_damaged_chunk_without_an_index_makes_the_log_incomplete, 0, 9);
    tcase_add_loop_test(tc, a_sync_is_awaited_only_if_chunks_are_not_stored_before_it, 0, 3);
    tcase_add_loop_test(tc, a_power_loss_leaves_a_valid_prefix_with_all_that_was_synced, 0, 96);
    tcase_add_loop_test(tc, damage_costs_a_log_that_syncs_no_later_chunks_unless_the_power_has_failed, 0, 2);
    tcase_add_test(tc, a_log_stays_incomplete_across_restarts_until_it_has_caught_up);
    tcase_add_loop_test(tc, a_log_that_never_wrote_a_chunk_is_complete_even_after_a_power_loss, 0, 8);
    tcase_add_loop_test(tc, a_log_that_stored_a_chunk_and_lost_all_its_files_is_incomplete, 0, 32);
    tcase_add_test(tc, an_orderly_stop_keeps_a_log_complete_across_a_reboot);
    tcase_add_loop_test(tc, cut_chunks_do_not_come_back, 0, 10);
    tcase_add_test(tc, a_reset_log_continues_behind_the_given_base);
    tcase_add_test(tc, retention_removes_whole_committed_segments_but_never_the_newest);
    tcase_add_loop_test(tc, a_damaged_chunk_is_withheld_until_a_true_copy_repairs_it, 0, 3);
    tcase_add_test(tc, damage_to_an_index_or_a_header_is_cured_without_help);
    tcase_add_loop_test(tc, a_missing_segment_costs_the_newer_part_unless_the_replica_is_alone, 0, 2);
    tcase_add_loop_test(tc, a_replica_that_is_alone_loses_only_the_damaged_chunks_with_its_index, 0, 20);
    tcase_add_test(tc, an_open_log_is_cut_reset_and_deleted_without_a_listing);
    tcase_add_test(tc, deleting_a_log_removes_the_segments_that_recovery_left_aside);
    tcase_add_test(tc, an_oldest_segment_that_was_removed_by_hand_counts_as_expired);
    tcase_add_test(tc, a_full_disk_delays_the_write_and_loses_nothing);
    tcase_add_test(tc, files_of_a_later_version_are_left_alone);
    tcase_add_loop_test(tc, an_idle_log_wants_no_timer, 0, 3);
    return suite_run("chunk log", tc);
}
