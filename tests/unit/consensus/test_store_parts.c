// SPDX-License-Identifier: Apache-2.0
// A large snapshot is received into several segments, which count together or not at all.
// links: node/base proto consensus consensus/raft consensus/solo consensus/store consensus/wal gen tests/sim
#include "consensus/store/catch_up.h"
#include "tests/unit/consensus/failing_disk.h"
#include "tests/unit/consensus/store_retire_fixture.h"

enum { BODY = 2000, PART_BYTES = 16 << 10, PIECE_ENTRIES = 13 };

// ---- Helpers ----

static struct glog_snapshot_info info;
static struct live_range live;
static bool has_offer;

static void start(uint64_t entries, bool is_offered)
{
    fixture_init(&fx, 1, 256 << 10, PART_BYTES);
    has_offer = is_offered;
    write_hard_state(&fx, 1, 1, 0);
    settle(&fx);
    info = (struct glog_snapshot_info){.index = entries, .term = 1, .config = toy_config(1)};
    live = (struct live_range){1, entries};
    for (uint64_t i = 1; i <= entries; i++) {
        fx.models[1].entries[i] = (struct model_entry){.term = 1, .len = BODY, .kind = RECORD_ENTRY};
    }
    fx.models[1].last = entries;
}

static void fill_piece(struct glog_snapshot_write *w, uint64_t first)
{
    struct buf payload = {0};
    for (uint64_t i = first; i < first + PIECE_ENTRIES && i <= info.index; i++) {
        for (uint64_t at = 0; at < BODY; at++) {
            buf_u8(&payload, payload_byte(1, i, 1, at));
        }
        record_put(&w->bytes, 1, i, 1, RECORD_ENTRY, 0, 0, buf_span(&payload));
        payload.len = 0;
    }
    w->is_last = first + PIECE_ENTRIES > info.index;
    if (w->is_last) {
        const struct snapshot_header header = {
            .chunks = 1, .config = info.config, .live = {.ptr = (uint8_t *)&live, .len = sizeof(live)}};
        snapshot_header_encode(&header, &payload);
        record_put(&w->bytes, 1, info.index, 1, RECORD_SNAPSHOT, RECORD_FLAG_HEADER, 0, buf_span(&payload));
    }
    buf_deinit(&payload);
}

// With `is_given_up`, the transfer is dropped while its last piece is being written.
static enum rc receive(bool is_given_up)
{
    struct glog_keep keep = {.epoch = log_of(&fx, 1)->epoch};
    if (has_offer) {
        glog_keep_begin(log_of(&fx, 1), &info, span_of(&live, sizeof(live)), 0, &keep);
    }
    enum rc rc = RC_OK;
    for (uint64_t first = 1; first <= info.index && rc == RC_OK; first += PIECE_ENTRIES) {
        bool is_done = false;
        struct glog_snapshot_write w = {
            .info = info, .keep = &keep, .done = on_snapshot_write, .owner = &is_done};
        fill_piece(&w, first);
        glog_snapshot_write_start(log_of(&fx, 1), &w);
        if (w.is_last && is_given_up) {
            glog_snapshot_write_abort(log_of(&fx, 1));
        }
        while (step_job(&fx, 0) || (!is_done && compact_step(&fx))) {
        }
        rc = w.rc;
    }
    glog_keep_deinit(&keep);
    return rc;
}

static uint32_t segment_files(void)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < fx.disk->count; i++) {
        count += strncmp(fx.disk->entries[i].path, "seg/seg-", 8) == 0;
    }
    return count;
}

static void cut_power(uint64_t seed)
{
    struct rng rng;
    rng_seed(&rng, seed);
    fixture_close(&fx);
    sim_disk_crash(fx.disk, &rng);
    fixture_open(&fx);
    ck_assert(!fx.found[1].is_amnesiac);
}

static void check_entries_from(uint64_t first)
{
    for (uint64_t i = first; i <= info.index; i++) {
        ck_assert(has_entry(&fx, 1, i, &fx.models[1].entries[i]));
    }
}

static void consume(uint64_t first, uint64_t last)
{
    append_many(&fx, 1, 1, 1, 1);
    settle_messages(&fx, 1, first, last);
    request_snapshot(1, fx.models[1].last);
    compact(&fx);
    ck_assert_int_eq(fx.config.disk->sync_dir(fx.config.disk, "seg"), RC_OK);
}

// ---- Tests ----

START_TEST(space_comes_free_as_a_received_backlog_drains)
{
    start(200, true);
    ck_assert_int_eq(receive(false), RC_OK);
    cut_power(0);
    const uint64_t full = sim_disk_used(fx.disk);
    consume(1, 80);
    ck_assert_uint_le(sim_disk_used(fx.disk), full - 80 * BODY + PART_BYTES);
    ck_assert_uint_le(fx.workers[0]->compacting.copied_bytes, PART_BYTES);
    cut_power(0);
    check_entries_from(81);
}
END_TEST

START_TEST(what_was_received_is_not_merged_for_being_small)
{
    start(40, true);
    fx.store->part_bytes = BODY;
    ck_assert_int_eq(receive(false), RC_OK);
    compact(&fx);
    ck_assert_uint_eq(segment_files(), 40);
    check_entries_from(1);
}
END_TEST

START_TEST(without_an_offer_it_is_one_segment_of_which_at_most_an_eighth_is_copied)
{
    start(400, false);
    ck_assert_int_eq(receive(false), RC_OK);
    ck_assert_uint_eq(segment_files(), 1);
    ck_assert_uint_eq(log_of(&fx, 1)->snapshot->segment->kind, SEGMENT_INSTALLED);
    consume(1, 340);
    ck_assert_uint_eq(fx.workers[0]->compacting.finished, 0);
    consume(1, 360);
    ck_assert_uint_eq(fx.workers[0]->compacting.finished, 1);
    check_entries_from(361);
}
END_TEST

START_TEST(a_part_that_was_compacted_counts_while_its_head_is_still_there)
{
    start(40, true);
    ck_assert_int_eq(receive(false), RC_OK);
    const uint64_t last = run_last(&log_of(&fx, 1)->runs[1]);
    consume(log_of(&fx, 1)->runs[1].first, last - 1);
    cut_power(0);
    ck_assert_uint_eq(log_of(&fx, 1)->runs[0].segment->kind, SEGMENT_INSTALLED);
    ck_assert_uint_eq(log_of(&fx, 1)->runs[1].segment->kind, SEGMENT_COMPACTED);
    check_entries_from(last);
}
END_TEST

static enum rc refuse_unlink(struct disk *d, const char *path)
{
    return RC_INACCESSIBLE;
}

START_TEST(parts_that_could_not_be_removed_do_not_replace_the_own_log)
{
    start(40, true);
    failing_begin(fx.config.disk, INT64_MAX);
    fx.config.disk->unlink = refuse_unlink;
    ck_assert_int_eq(receive(true), RC_BUSY);
    failing_end(fx.config.disk);
    ck_assert_uint_gt(segment_files(), 3);
    fx.models[1].last = 0;
    append_many(&fx, 1, 1, 10, 40);
    request_snapshot(1, 40);
    cut_power(0);
    check_entries_from(1);
    ck_assert_uint_eq(segment_files(), 1);
}
END_TEST

// The bits of `_i` choose whether the transfer is given up, and a power cut or an error.
START_TEST(a_power_cut_or_an_error_at_any_step_leaves_all_or_nothing)
{
    const bool is_given_up = _i & 1;
    for (uint64_t step = 0;; step++) {
        start(30, true);
        if (_i & 2) {
            failing_begin(fx.config.disk, step);
        } else {
            sim_disk_crash_after(fx.disk, step);
        }
        const enum rc rc = receive(is_given_up);
        const bool has_struck = _i & 2 ? failing_end(fx.config.disk) : is_dead(&fx);
        if (rc != RC_OK && !is_dead(&fx) && !(is_given_up && has_struck)) {
            ck_assert_uint_eq(segment_files(), 0);
        }
        cut_power(step);
        if (rc == RC_OK || fx.found[1].snapshot_index != 0) {
            check_entries_from(1);
        } else {
            ck_assert_uint_eq(segment_files(), 0);
        }
        if (!has_struck) {
            ck_assert_int_eq(rc, is_given_up ? RC_BUSY : RC_OK);
            ck_assert_uint_gt(step, 20);
            return;
        }
        fixture_deinit(&fx);
    }
}
END_TEST

int main(void)
{
    Suite *s = suite_create("store, parts of a received snapshot");
    TCase *t = tcase_create("parts");
    tcase_add_checked_fixture(t, NULL, teardown);
    tcase_set_timeout(t, 240);
    tcase_add_test(t, space_comes_free_as_a_received_backlog_drains);
    tcase_add_test(t, what_was_received_is_not_merged_for_being_small);
    tcase_add_test(t, without_an_offer_it_is_one_segment_of_which_at_most_an_eighth_is_copied);
    tcase_add_test(t, a_part_that_was_compacted_counts_while_its_head_is_still_there);
    tcase_add_test(t, parts_that_could_not_be_removed_do_not_replace_the_own_log);
    tcase_add_loop_test(t, a_power_cut_or_an_error_at_any_step_leaves_all_or_nothing, 0, 4);
    suite_add_tcase(s, t);
    SRunner *r = srunner_create(s);
    srunner_run_all(r, CK_NORMAL);
    const int failed = srunner_ntests_failed(r);
    srunner_free(r);
    return failed == 0 ? 0 : 1;
}
