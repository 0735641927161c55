// SPDX-License-Identifier: Apache-2.0
// A segment keeps entries that a later leader has replaced. If the segment with their replacements is lost,
// a start must notice the loss and must not take the old entries instead.
// links: node/base proto consensus consensus/raft consensus/solo consensus/store consensus/wal gen tests/sim
#include "consensus/store/catch_up.h"
#include "tests/unit/consensus/store_retire_fixture.h"

enum { GROUP = 1, NEIGHBOUR = 2, BODY = 500, OLD_LAST = 20, OLD_TERM = 2, NEW_TERM = 3 };
enum loss { NO_LOSS, DAMAGED_TABLE, MISSING_FILE, LOSSES };

// ---- Helpers ----

// The neighbour's entries keep the segment on disk after all entries of the group have been replaced.
static void flush_old_entries(void)
{
    fx.models[GROUP].snapshots_refused = fx.models[NEIGHBOUR].snapshots_refused = true;
    write_hard_state(&fx, GROUP, NEW_TERM + 1, 0);
    append_many(&fx, NEIGHBOUR, 1, BODY, 3 * OLD_LAST);
    append_many(&fx, GROUP, OLD_TERM, BODY, OLD_LAST);
    roll_file(&fx);
}

static void flush_entries(uint64_t term, uint32_t count)
{
    append_many(&fx, GROUP, term, BODY, count);
    roll_file(&fx);
}

static uint64_t segment_with(uint64_t index)
{
    uint64_t ref = 0;
    const struct run *run = NULL;
    ck_assert_int_eq(glog_find(log_of(&fx, GROUP), index, &ref, &run), WHERE_RUN);
    return run->segment->seq;
}

static void restart(void)
{
    fixture_close(&fx);
    sim_disk_kill(fx.disk);
    fixture_open(&fx);
}

static void check_entries(uint64_t first)
{
    ck_assert(!fx.found[GROUP].is_amnesiac);
    ck_assert_uint_eq(fx.found[GROUP].last, fx.models[GROUP].last);
    for (uint64_t i = first; i <= fx.models[GROUP].last; i++) {
        ck_assert(has_entry(&fx, GROUP, i, &fx.models[GROUP].entries[i]));
    }
}

static void lose(enum loss loss, uint64_t segment)
{
    char path[SEGMENT_PATH_MAX];
    segment_path(segment, true, path);
    if (loss == DAMAGED_TABLE) {
        sim_disk_flip_bit(fx.disk, path, 0, 0);
    } else if (loss == MISSING_FILE) {
        ck_assert_int_eq(fx.config.disk->unlink(fx.config.disk, path), RC_OK);
    }
}

// Without a loss, the entries from `first` on must be the model's.
static void restart_after(enum loss loss, uint64_t segment, uint64_t first)
{
    lose(loss, segment);
    restart();
    if (loss == NO_LOSS) {
        check_entries(first);
    } else {
        ck_assert(fx.found[GROUP].is_amnesiac);
    }
    ck_assert(!fx.found[NEIGHBOUR].is_amnesiac);
}

static void put_snapshot(struct buf *to, const struct glog_snapshot_info *info, const struct live_range *live,
                         uint64_t kept)
{
    struct buf payload = {0};
    for (uint64_t i = kept + 1; i <= info->index; i++) {
        fx.models[GROUP].entries[i] =
            (struct model_entry){.term = NEW_TERM, .len = BODY, .kind = RECORD_ENTRY};
        for (uint64_t at = 0; at < BODY; at++) {
            buf_u8(&payload, payload_byte(GROUP, i, NEW_TERM, at));
        }
        record_put(to, GROUP, i, NEW_TERM, RECORD_ENTRY, 0, 0, buf_span(&payload));
        payload.len = 0;
    }
    struct snapshot_header header = {.chunks = 1, .config = info->config};
    buf_bytes(&header.live, live, sizeof(*live));
    snapshot_header_encode(&header, &payload);
    record_put(to, GROUP, info->index, info->term, RECORD_SNAPSHOT, RECORD_FLAG_HEADER, 0,
               buf_span(&payload));
    buf_deinit(&header.live);
    buf_deinit(&payload);
}

// Receives a snapshot in parts of five entries. All entries are live, and nothing goes to the WAL yet.
static void receive(uint64_t index, uint64_t kept)
{
    fx.store->part_bytes = 5 * BODY;
    const struct glog_snapshot_info info = {.index = index, .term = NEW_TERM, .config = toy_config(GROUP)};
    const struct live_range live = {1, index};
    struct glog_keep keep;
    glog_keep_begin(log_of(&fx, GROUP), &info, span_of(&live, sizeof(live)), kept, &keep);
    ck_assert_int_eq(glog_keep_prepare(log_of(&fx, GROUP), &keep), RC_OK);
    ck_assert_uint_eq(keep.through, kept);
    bool is_done = false;
    struct glog_snapshot_write w = {
        .info = info, .keep = &keep, .is_last = true, .done = on_snapshot_write, .owner = &is_done};
    put_snapshot(&w.bytes, &info, &live, kept);
    glog_snapshot_write_start(log_of(&fx, GROUP), &w);
    while (!is_done) {
        ck_assert(step_job(&fx, 0));
    }
    ck_assert_int_eq(w.rc, RC_OK);
    glog_keep_deinit(&keep);
    fx.models[GROUP].last = index;
}

static uint32_t checkpoint_version(void)
{
    char name[SEGMENT_PATH_MAX], path[SEGMENT_PATH_MAX + 8];
    checkpoint_name(store_checkpoint_seq(fx.store), name, sizeof(name));
    snprintf(path, sizeof(path), "seg/%s", name);
    uint8_t *bytes = NULL;
    size_t len = 0;
    uint32_t version = 0;
    ck_assert_int_eq(disk_read_all(fx.config.disk, path, 1 << 20, &bytes, &len), RC_OK);
    memcpy(&version, bytes + 16, sizeof(version));
    free(bytes);
    return version;
}

// ---- Entries that were replaced by entries ----

// Each row has the first replaced index and the number of new entries.
static const uint32_t REPLACEMENTS[][2] = {{1, OLD_LAST}, {1, 5}, {2, OLD_LAST - 1}, {10, 3}, {OLD_LAST, 1}};
enum { REPLACEMENTS_COUNT = sizeof(REPLACEMENTS) / sizeof(REPLACEMENTS[0]) };

START_TEST(old_entries_do_not_stand_in_for_the_end_of_the_log)
{
    const uint32_t *replacement = REPLACEMENTS[_i / LOSSES];
    flush_old_entries();
    truncate_from(&fx, GROUP, replacement[0]);
    flush_entries(NEW_TERM, replacement[1]);
    restart_after(_i % LOSSES, segment_with(replacement[0]), 1);
}
END_TEST

// The last entry has the right term, and nothing is missing before it.
START_TEST(old_entries_do_not_stand_in_for_the_middle_of_the_log)
{
    flush_old_entries();
    truncate_from(&fx, GROUP, 5);
    flush_entries(NEW_TERM, 5);
    flush_entries(NEW_TERM, OLD_LAST);
    restart_after(_i, segment_with(5), 1);
}
END_TEST

START_TEST(entries_that_were_replaced_twice_do_not_come_back)
{
    flush_old_entries();
    truncate_from(&fx, GROUP, 5);
    append_many(&fx, NEIGHBOUR, 1, BODY, 1);
    flush_entries(NEW_TERM, 10);
    truncate_from(&fx, GROUP, 10);
    flush_entries(NEW_TERM + 1, 5);
    restart_after(_i, segment_with(10), 1);
}
END_TEST

// With `_i` from LOSSES on, the checkpoint knows of the snapshot.
START_TEST(old_entries_do_not_stand_in_for_live_entries_below_a_snapshot)
{
    flush_old_entries();
    truncate_from(&fx, GROUP, 5);
    flush_entries(NEW_TERM, 10);
    fx.models[GROUP].snapshots_refused = false;
    request_snapshot(GROUP, fx.models[GROUP].last);
    if (_i >= LOSSES) {
        roll_file(&fx);
    }
    restart_after(_i % LOSSES, segment_with(5), 1);
}
END_TEST

START_TEST(a_lost_segment_that_has_only_replaced_entries_costs_nothing)
{
    flush_old_entries();
    char path[SEGMENT_PATH_MAX];
    segment_path(segment_with(1), true, path);
    truncate_from(&fx, GROUP, 1);
    flush_entries(NEW_TERM, 5);
    sim_disk_flip_bit(fx.disk, path, 0, 0);
    restart();
    check_entries(1);
}
END_TEST

// The checkpoint of a log that has lost a segment must not void the terms that only that segment has.
START_TEST(salvage_finds_a_segment_that_was_put_back_after_a_checkpoint)
{
    flush_old_entries();
    flush_entries(NEW_TERM, 10);
    fx.models[GROUP].snapshots_refused = false;
    request_snapshot(GROUP, fx.models[GROUP].last);
    roll_file(&fx);
    const uint64_t segment = segment_with(OLD_LAST + 1);
    restart_after(DAMAGED_TABLE, segment, 1);
    roll_file(&fx);
    fixture_close(&fx);
    sim_disk_kill(fx.disk);
    char path[SEGMENT_PATH_MAX];
    segment_path(segment, true, path);
    sim_disk_flip_bit(fx.disk, path, 0, 0);
    struct store_salvaged salvaged;
    fx.config.random = ++fx.random;
    ck_assert_int_eq(store_salvage(&fx.config, 0, &salvaged), RC_OK);
    fixture_open(&fx);
    check_entries(1);
}
END_TEST

// ---- Entries that were replaced by a snapshot ----

enum moment { BEFORE_THE_RECORD, AFTER_THE_RECORD, RECORDED_BY_A_START, AFTER_A_CHECKPOINT, MOMENTS };

static void go_on_to(enum moment moment)
{
    if (moment == RECORDED_BY_A_START) {
        restart();
    }
    if (moment != BEFORE_THE_RECORD) {
        settle(&fx);
    }
    if (moment == AFTER_A_CHECKPOINT) {
        roll_file(&fx);
    }
}

// `_i` chooses the loss, the moment, whether entries are kept, and whether the old log reaches the snapshot.
START_TEST(old_entries_do_not_stand_in_for_a_part_of_a_received_snapshot)
{
    const int rest = _i / LOSSES / MOMENTS;
    const uint64_t kept = rest & 1 ? 3 : 0;
    flush_old_entries();
    receive(rest & 2 ? OLD_LAST - 2 : OLD_LAST + 10, kept);
    const uint64_t part = segment_with(kept + 6);
    ck_assert_uint_ne(part, segment_with(kept + 1));
    go_on_to(_i / LOSSES % MOMENTS);
    restart_after(_i % LOSSES, part, 1);
}
END_TEST

START_TEST(old_entries_in_the_wal_do_not_stand_in_for_a_part)
{
    write_hard_state(&fx, GROUP, NEW_TERM, 0);
    append_many(&fx, GROUP, OLD_TERM, BODY, OLD_LAST);
    receive(_i >= LOSSES ? OLD_LAST - 2 : OLD_LAST + 10, 0);
    restart_after(_i % LOSSES, segment_with(6), 1);
}
END_TEST

// The first segment of the snapshot is gone, so only the WAL can say which entries the snapshot has replaced.
START_TEST(old_entries_do_not_stand_in_for_a_part_after_the_next_snapshot)
{
    flush_old_entries();
    receive(OLD_LAST, 0);
    char head[SEGMENT_PATH_MAX];
    segment_path(segment_with(1), true, head);
    go_on_to(_i >= LOSSES ? RECORDED_BY_A_START : AFTER_THE_RECORD);
    append_many(&fx, GROUP, NEW_TERM, BODY, 1);
    settle_messages(&fx, GROUP, 1, 5);
    fx.models[GROUP].snapshots_refused = false;
    request_snapshot(GROUP, OLD_LAST + 1);
    compact(&fx);
    ck_assert(!sim_disk_exists(fx.disk, head));
    restart_after(_i % LOSSES, segment_with(6), 6);
}
END_TEST

START_TEST(the_first_entry_that_a_snapshot_replaced_does_not_come_back)
{
    flush_old_entries();
    receive(OLD_LAST, 0);
    go_on_to(_i >= LOSSES ? RECORDED_BY_A_START : AFTER_THE_RECORD);
    append_many(&fx, GROUP, NEW_TERM, BODY, 1);
    settle_messages(&fx, GROUP, 2, OLD_LAST);
    fx.models[GROUP].snapshots_refused = false;
    request_snapshot(GROUP, OLD_LAST + 1);
    restart_after(_i % LOSSES, segment_with(1), OLD_LAST + 1);
}
END_TEST

START_TEST(a_later_truncation_does_not_bring_back_what_a_snapshot_replaced)
{
    flush_old_entries();
    receive(OLD_LAST, 0);
    append_many(&fx, GROUP, NEW_TERM, BODY, 2);
    truncate_from(&fx, GROUP, OLD_LAST + 2);
    settle(&fx);
    restart_after(_i, segment_with(6), 1);
}
END_TEST

// The snapshot is sealed but not recorded, and the log agrees with it. Entries that seem to follow another
// term would be cut off, although they were acknowledged.
START_TEST(old_entries_do_not_make_the_log_behind_a_snapshot_look_foreign)
{
    flush_old_entries();
    truncate_from(&fx, GROUP, 5);
    flush_entries(NEW_TERM, 12);
    flush_entries(NEW_TERM, 5);
    const uint64_t segment = segment_with(5), last = fx.models[GROUP].last;
    receive(15, 0);
    fx.models[GROUP].last = last;
    restart_after(_i, segment, 1);
}
END_TEST

// The lost segment ends at the snapshot's index, so it leaves no gap.
START_TEST(a_foreign_log_behind_a_snapshot_is_cut_although_its_segment_is_lost)
{
    flush_old_entries();
    flush_entries(OLD_TERM, 5);
    flush_entries(OLD_TERM, 5);
    const uint64_t segment = segment_with(OLD_LAST + 5);
    receive(OLD_LAST + 5, 0);
    lose(_i, segment);
    restart();
    check_entries(1);
}
END_TEST

// ---- The formats below and from level 9 ----

// Version 0.7 would take the terms for the next line.
static void refuse_term_ends(void *ctx, const struct checkpoint_line *line)
{
    (void)ctx;
    ck_assert(!line->has_term_ends);
}

START_TEST(below_the_level_a_checkpoint_has_version_2_and_opens)
{
    fx.store->shared_records_replaced = false;
    flush_old_entries();
    truncate_from(&fx, GROUP, 5);
    flush_entries(NEW_TERM, 5);
    ck_assert_uint_eq(checkpoint_version(), 2);
    const uint64_t seq = store_checkpoint_seq(fx.store);
    ck_assert_int_eq(checkpoint_read(fx.config.disk, seq, refuse_term_ends, NULL), RC_OK);
    restart();
    check_entries(1);
    roll_file(&fx);
    ck_assert_uint_eq(checkpoint_version(), 3);
    restart_after(DAMAGED_TABLE, segment_with(5), 1);
}
END_TEST

START_TEST(only_from_the_level_on_does_a_second_record_follow_a_received_snapshot)
{
    fx.store->shared_records_replaced = _i;
    flush_old_entries();
    receive(OLD_LAST, 0);
    settle(&fx);
    struct buf record = {0};
    record_put(&record, GROUP, 1, 0, RECORD_TRUNCATE, 0, 0, (struct span){0});
    char path[64];
    snprintf(path, sizeof(path), "wal/wal-%016llx", (unsigned long long)wal_current_seq(store_wal(fx.store)));
    uint8_t *bytes = NULL;
    size_t len = 0;
    ck_assert_int_eq(disk_read_all(fx.config.disk, path, 1 << 20, &bytes, &len), RC_OK);
    ck_assert_int_eq(memmem(bytes, len, record.ptr, record.len) != NULL, _i);
    free(bytes);
    buf_deinit(&record);
}
END_TEST

int main(void)
{
    Suite *s = suite_create("store, replaced entries");
    TCase *t = tcase_create("replaced");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_set_timeout(t, 60);
    tcase_add_loop_test(t, old_entries_do_not_stand_in_for_the_end_of_the_log, 0,
                        LOSSES * REPLACEMENTS_COUNT);
    tcase_add_loop_test(t, old_entries_do_not_stand_in_for_the_middle_of_the_log, 0, LOSSES);
    tcase_add_loop_test(t, entries_that_were_replaced_twice_do_not_come_back, 0, LOSSES);
    tcase_add_loop_test(t, old_entries_do_not_stand_in_for_live_entries_below_a_snapshot, 0, LOSSES * 2);
    tcase_add_test(t, salvage_finds_a_segment_that_was_put_back_after_a_checkpoint);
    tcase_add_test(t, a_lost_segment_that_has_only_replaced_entries_costs_nothing);
    tcase_add_loop_test(t, old_entries_do_not_stand_in_for_a_part_of_a_received_snapshot, 0,
                        LOSSES * MOMENTS * 4);
    tcase_add_loop_test(t, old_entries_in_the_wal_do_not_stand_in_for_a_part, 0, LOSSES * 2);
    tcase_add_loop_test(t, old_entries_do_not_stand_in_for_a_part_after_the_next_snapshot, 0, LOSSES * 2);
    tcase_add_loop_test(t, the_first_entry_that_a_snapshot_replaced_does_not_come_back, 0, LOSSES * 2);
    tcase_add_loop_test(t, a_later_truncation_does_not_bring_back_what_a_snapshot_replaced, 0, LOSSES);
    tcase_add_loop_test(t, old_entries_do_not_make_the_log_behind_a_snapshot_look_foreign, 0, LOSSES);
    tcase_add_loop_test(t, a_foreign_log_behind_a_snapshot_is_cut_although_its_segment_is_lost, 0, LOSSES);
    tcase_add_test(t, below_the_level_a_checkpoint_has_version_2_and_opens);
    tcase_add_loop_test(t, only_from_the_level_on_does_a_second_record_follow_a_received_snapshot, 0, 2);
    suite_add_tcase(s, t);
    SRunner *r = srunner_create(s);
    srunner_run_all(r, CK_NORMAL);
    const int failed = srunner_ntests_failed(r);
    srunner_free(r);
    return failed == 0 ? 0 : 1;
}
