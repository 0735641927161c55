// SPDX-License-Identifier: Apache-2.0
// links: node/queue/stream node/base
// The tracking state of a stream: what its changes and snapshots bring back, and what they forget.
#include "node/queue/stream/stream_tracking.h"
#include "tests/unit/suite.h"

enum { HOUR_MS = 3600 * 1000 };
static struct tracking written, loaded;
static struct buf log_bytes;

static void set_up(void)
{
    tracking_init(&written);
    tracking_init(&loaded);
}

static void tear_down(void)
{
    tracking_deinit(&written);
    tracking_deinit(&loaded);
    buf_deinit(&log_bytes);
}

static void set(enum tracking_kind kind, const char *key, uint64_t value, int64_t now_ms)
{
    tracking_set(&written, &(struct tracking_item){kind, span_str(key), value, now_ms});
}

static int64_t get(enum tracking_kind kind, struct span key)
{
    uint64_t value;
    return tracking_get(&loaded, kind, key, &value) ? (int64_t)value : -1;
}

START_TEST(a_snapshot_and_the_changes_after_it_give_the_state_back)
{
    set(TRACKING_SEQUENCE, "a", 5, 0);
    set(TRACKING_OFFSET, "a", 9, 0);
    set(TRACKING_BATCH, "closed", 3, 0);
    tracking_write(&written, true, 0, &log_bytes);
    const size_t snapshot_bytes = log_bytes.len;
    ck_assert_uint_eq(written.bytes, snapshot_bytes);
    tracking_write(&written, false, 0, &log_bytes);
    ck_assert_uint_eq(log_bytes.len, snapshot_bytes);
    set(TRACKING_OFFSET, "a", 0, 0);
    set(TRACKING_BATCH, "closed", 0, 0);
    tracking_write(&written, false, 0, &log_bytes);
    tracking_load(&loaded, buf_span(&log_bytes));
    ck_assert_int_eq(get(TRACKING_SEQUENCE, span_str("a")), 5);
    ck_assert_int_eq(get(TRACKING_OFFSET, span_str("a")), 0);
    ck_assert_int_eq(get(TRACKING_BATCH, span_str("closed")), -1);
}
END_TEST

START_TEST(a_deletion_and_a_new_store_are_loaded_in_their_order)
{
    set(TRACKING_OFFSET, "gone", 1, 0);
    set(TRACKING_OFFSET, "back", 1, 0);
    set(TRACKING_RESUME, "back", 5, 0);
    tracking_write(&written, true, 0, &log_bytes);
    set(TRACKING_DELETION, "gone", 0, 0);
    set(TRACKING_DELETION, "back", 0, 0);
    set(TRACKING_OFFSET, "back", 1, 0);
    const bool is_snapshot = _i;
    log_bytes.len = is_snapshot ? 0 : log_bytes.len;
    tracking_write(&written, is_snapshot, 0, &log_bytes);
    tracking_load(&loaded, buf_span(&log_bytes));
    ck_assert_int_eq(get(TRACKING_OFFSET, span_str("gone")), -1);
    ck_assert_int_eq(get(TRACKING_OFFSET, span_str("back")), 1);
    ck_assert_int_eq(get(TRACKING_RESUME, span_str("back")), -1);
    ck_assert_uint_eq(loaded.bytes, written.bytes);
}
END_TEST

START_TEST(a_snapshot_forgets_silent_publishers)
{
    set(TRACKING_BATCH, "silent", 1, 0);
    set(TRACKING_BATCH, "recent", 1, 1);
    tracking_write(&written, true, HOUR_MS + 1, &log_bytes);
    tracking_load(&loaded, buf_span(&log_bytes));
    ck_assert_int_eq(get(TRACKING_BATCH, span_str("silent")), -1);
    ck_assert_int_eq(get(TRACKING_BATCH, span_str("recent")), 1);
}
END_TEST

START_TEST(at_the_limit_only_expired_offsets_and_the_oldest_sequence_make_room)
{
    for (uint32_t key = 0; key < TRACKING_REFERENCES_MAX; key++) {
        tracking_set(&loaded,
                     &(struct tracking_item){TRACKING_OFFSET, span_of(&key, sizeof(key)), 10 + key, 0});
        tracking_set(&loaded, &(struct tracking_item){TRACKING_SEQUENCE, span_of(&key, sizeof(key)), 7, 0});
    }
    const struct span first = span_of(&(uint32_t){0}, 4), second = span_of(&(uint32_t){1}, 4);
    ck_assert(tracking_has_room(&loaded, first, 0));
    ck_assert(!tracking_has_room(&loaded, span_str("new"), 11));
    ck_assert(tracking_has_room(&loaded, span_str("new"), 12));
    ck_assert_int_eq(get(TRACKING_OFFSET, second), 11);
    ck_assert(!tracking_trim_sequences(&loaded));
    tracking_set(&loaded, &(struct tracking_item){TRACKING_SEQUENCE, span_str("new"), 7, 0});
    ck_assert(tracking_trim_sequences(&loaded));
    ck_assert_int_eq(get(TRACKING_SEQUENCE, first), -1);
    ck_assert_int_eq(get(TRACKING_SEQUENCE, second), 7);
}
END_TEST

START_TEST(a_truncated_item_is_not_loaded)
{
    set(TRACKING_SEQUENCE, "a", 5, 0);
    tracking_write(&written, false, 0, &log_bytes);
    for (size_t len = 0; len < log_bytes.len; len++) {
        tracking_load(&loaded, span_of(log_bytes.ptr, len));
        ck_assert_uint_eq(loaded.bytes, 0);
    }
}
END_TEST

int main(void)
{
    TCase *tc = tcase_create("stream tracking");
    tcase_add_checked_fixture(tc, set_up, tear_down);
    tcase_add_test(tc, a_snapshot_and_the_changes_after_it_give_the_state_back);
    tcase_add_loop_test(tc, a_deletion_and_a_new_store_are_loaded_in_their_order, 0, 2);
    tcase_add_test(tc, a_snapshot_forgets_silent_publishers);
    tcase_add_test(tc, at_the_limit_only_expired_offsets_and_the_oldest_sequence_make_room);
    tcase_add_test(tc, a_truncated_item_is_not_loaded);
    return suite_run("stream tracking", tc);
}
