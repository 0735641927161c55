// SPDX-License-Identifier: Apache-2.0
// links: node/base
#include "node/base/history.h"
#include "tests/unit/suite.h"
#include <stdlib.h>

enum {
    TICK_S = SERIES_TICK_MS / 1000,
    MINUTE = 60 / TICK_S,
    HOUR = 60 * MINUTE,
    DAY = 24 * HOUR,
    FIELDS = 3
};
#define START_MS INT64_C(1800000000000)  // A multiple of half an hour.

// ---- Fixture ----

static int64_t wall_ms;
static uint64_t mono_ns;

static uint64_t read_mono(void *ctx)
{
    (void)ctx;
    return mono_ns;
}

static int64_t read_wall(void *ctx)
{
    (void)ctx;
    return wall_ms;
}

static const struct clock test_clock = {.mono_ns = read_mono, .wall_ms = read_wall};

struct counters {
    struct time_series series;
    uint64_t values[FIELDS];
};
static struct counters one;

static void start(uint64_t bytes_max)
{
    wall_ms = START_MS;
    mono_ns = 1;
    history_start(&test_clock, bytes_max);
}

static void setup(void)
{
    one = (struct counters){0};
    start(SERIES_BYTES_MAX);
}

static void teardown(void)
{
    series_deinit(&one.series);
    history_stop();
    ck_assert_uint_eq(series_bytes(), 0);
}

// ---- Helpers ----

// Returns the most turns that one tick needed.
static unsigned pass(unsigned ticks)
{
    unsigned most = 0;
    for (; ticks > 0; ticks--) {
        wall_ms += SERIES_TICK_MS;
        mono_ns += SERIES_TICK_MS * UINT64_C(1000000);
        unsigned turns = 1;
        while (series_turn(mono_ns) <= mono_ns) {
            turns++;
        }
        most = turns > most ? turns : most;
    }
    return most;
}

static void add(struct counters *c, enum series_kind kind, unsigned field, uint64_t n)
{
    series_touch(&c->series, kind, c->values, FIELDS);
    c->values[field] += n;
}

static uint64_t value_at(const struct counters *c, uint32_t tick, unsigned field)
{
    struct series_cursor cursor;
    series_cursor_open(&cursor, &c->series, c->values, FIELDS);
    return series_cursor_at(&cursor, tick)[field];
}

static double rate_of(const struct counters *c, unsigned field)
{
    double rates[FIELDS];
    series_rates(&c->series, c->values, FIELDS, rates);
    return rates[field];
}

// ---- Tests ----

START_TEST(a_rate_is_that_of_the_last_complete_tick)
{
    add(&one, SERIES_DAY, 0, 50);
    ck_assert_double_eq(rate_of(&one, 0), 0);
    pass(1);
    add(&one, SERIES_DAY, 0, (uint64_t)-20);
    ck_assert_double_eq(rate_of(&one, 0), 10);
    pass(1);
    ck_assert_double_eq(rate_of(&one, 0), -4);
    pass(1);
    ck_assert_double_eq(rate_of(&one, 0), 0);
    ck_assert_double_eq(rate_of(&one, 1), 0);
}
END_TEST

// Each case changes the values in another share of the ticks.
START_TEST(every_range_up_to_a_day_agrees_with_a_full_record)
{
    static const unsigned percent[] = {100, 30, 1};
    static const struct {
        uint32_t age, step;
    } ranges[] = {{10 * MINUTE, 1}, {HOUR, MINUTE}, {8 * HOUR, 10 * MINUTE}, {DAY, 30 * MINUTE}};
    enum { TICKS = 2 * DAY };
    uint64_t (*record)[FIELDS] = calloc(TICKS, sizeof(*record));
    struct rng rng;
    rng_seed(&rng, (uint64_t)_i);
    const uint32_t first = series_tick;
    for (uint32_t now = 0; now < TICKS; now++, pass(1)) {
        memcpy(record[now], one.values, sizeof(one.values));
        if (rng_below(&rng, 100) < percent[_i]) {
            add(&one, SERIES_DAY, 0, rng_below(&rng, 5000));
            add(&one, SERIES_DAY, 1, rng_below(&rng, 101) - 50);
            add(&one, SERIES_DAY, 2, rng_below(&rng, 20) == 0 ? rng_next(&rng) : 0);
        }
        for (size_t r = 0; now % 97 == 0 && r < sizeof(ranges) / sizeof(ranges[0]); r++) {
            struct series_cursor cursor;
            series_cursor_open(&cursor, &one.series, one.values, FIELDS);
            const int64_t newest = now - now % ranges[r].step;
            for (int64_t at = newest; at >= newest - ranges[r].age; at -= ranges[r].step) {
                if (memcmp(series_cursor_at(&cursor, (uint32_t)(first + at)), record[at > 0 ? at : 0],
                           sizeof(one.values)) != 0) {
                    ck_abort_msg("range %zu in tick %u is wrong for tick %lld", r, now, (long long)at);
                }
            }
        }
    }
    ck_assert_uint_lt(series_bytes(), 4096);
    free(record);
}
END_TEST

START_TEST(a_steady_rate_stays_steady_where_it_was_thinned_out)
{
    const uint32_t first = series_tick;
    for (uint32_t now = 0; now < 10 * HOUR; now++, pass(1)) {
        add(&one, SERIES_DAY, 0, 35);
    }
    struct series_cursor cursor;
    series_cursor_open(&cursor, &one.series, one.values, FIELDS);
    for (uint32_t at = 10 * HOUR; at-- > 0;) {
        ck_assert_uint_eq(series_cursor_at(&cursor, first + at)[0], (uint64_t)at * 35);
    }
}
END_TEST

START_TEST(a_series_that_stops_changing_gives_its_memory_back)
{
    struct counters brief = {0};
    pass(HOUR);
    ck_assert_uint_eq(series_bytes(), 0);
    add(&one, SERIES_DAY, 0, 7);
    const uint64_t bytes = series_bytes();
    add(&brief, SERIES_HOUR, 0, 7);
    const uint32_t changed = series_tick;
    pass(HOUR);
    ck_assert_uint_eq(value_at(&brief, changed, 0), 0);
    pass(3 * MINUTE);
    ck_assert_uint_eq(series_bytes(), bytes);
    pass(DAY - HOUR);
    ck_assert_uint_eq(value_at(&one, changed, 0), 0);
    pass(HOUR);
    ck_assert_uint_eq(series_bytes(), 0);
    ck_assert_uint_eq(value_at(&one, changed, 0), 7);
}
END_TEST

// The first bound leaves room for a coarser day. The second one leaves room only for the rates.
START_TEST(many_series_stay_within_the_bound_and_keep_their_rates)
{
    enum { MANY = 200, SMALLEST_BYTES = 80 };
    const uint64_t bound = _i == 0 ? MANY * 900 : MANY * 10;
    history_stop();
    start(bound);
    struct counters *many = calloc(MANY, sizeof(*many));
    const uint32_t first = series_tick;
    uint64_t most_bytes = 0;
    for (uint32_t now = 0; now < DAY; now++, pass(1)) {
        add(&one, SERIES_TOTAL, 0, 1000);
        for (size_t i = 0; i < MANY; i++) {
            add(&many[i], SERIES_DAY, 0, 1000);
            add(&many[i], SERIES_DAY, 1, i);
        }
        most_bytes = series_bytes() > most_bytes ? series_bytes() : most_bytes;
    }
    ck_assert_uint_le(most_bytes, _i == 0 ? bound + 256 : (MANY + 1) * SMALLEST_BYTES);
    for (size_t i = 0; i < MANY; i++) {
        ck_assert_double_eq(rate_of(&many[i], 0), 1000.0 / TICK_S);
        if (_i == 0) {
            ck_assert_uint_eq(value_at(&many[i], first + HOUR, 1), i * HOUR);
        }
        series_deinit(&many[i].series);
    }
    if (_i == 0) {
        ck_assert_uint_eq(value_at(&one, series_tick - 119, 0), (DAY - 119) * 1000);
    }
    free(many);
}
END_TEST

START_TEST(a_sweep_of_many_series_takes_many_turns)
{
    enum { MANY = 20000 };
    struct counters *many = calloc(MANY, sizeof(*many));
    for (size_t i = 0; i < MANY; i++) {
        add(&many[i], SERIES_DAY, 0, 1);
    }
    ck_assert_uint_ge(pass(MINUTE), 5);
    wall_ms += (int64_t)MINUTE * SERIES_TICK_MS;
    mono_ns += UINT64_C(60000000000);
    ck_assert_uint_eq(series_turn(mono_ns), mono_ns);
    for (size_t i = 0; i < MANY; i++) {  // In the middle of a sweep.
        series_deinit(&many[i].series);
    }
    pass(1);
    free(many);
}
END_TEST

START_TEST(a_wall_clock_that_is_set_back_stops_nothing)
{
    add(&one, SERIES_DAY, 0, 5);
    pass(1);
    wall_ms -= 3600 * 1000;
    pass(1);
    add(&one, SERIES_DAY, 0, 20);
    pass(1);
    ck_assert_double_eq(rate_of(&one, 0), 4);
    ck_assert_uint_eq(value_at(&one, series_tick_at(wall_ms), 0), 25);
    ck_assert_uint_eq(value_at(&one, series_tick_at(wall_ms - SERIES_TICK_MS), 0), 5);
}
END_TEST

START_TEST(forgetting_keeps_the_values_and_recording_goes_on)
{
    const uint32_t first = series_tick;
    add(&one, SERIES_DAY, 0, 5);
    pass(1);
    series_forget_all();
    ck_assert_uint_eq(value_at(&one, first, 0), 5);
    pass(1);
    add(&one, SERIES_DAY, 0, 10);
    pass(MINUTE);
    ck_assert_uint_eq(value_at(&one, first, 0), 5);
    ck_assert_uint_eq(value_at(&one, first + 3, 0), 15);
}
END_TEST

START_TEST(only_a_new_command_begins_the_series_of_a_queue_and_it_ends_after_a_day)
{
    const struct history_lengths before = {{3}}, after = {{4}};
    history_queue_changed(1, &before, &after, HISTORY_FOLLOWER, wall_ms - 1);  // Replayed after a restart.
    pass(MINUTE);
    history_queue_changed(1, &before, &after, HISTORY_FOLLOWER, wall_ms - 30000);  // Catching up.
    history_queue_set(1, &after, HISTORY_LEADER);
    ck_assert_ptr_null(history_queue_find(1));
    history_queue_changed(1, &before, &after, HISTORY_FOLLOWER, wall_ms - 100);
    const struct history_queue *q = history_queue_find(1);
    struct series_cursor cursor;
    series_cursor_open(&cursor, &q->series, q->values, HISTORY_QUEUE_FIELDS);
    ck_assert_uint_eq(series_cursor_at(&cursor, series_tick + 1)[HISTORY_READY], 4);
    ck_assert_uint_eq(series_cursor_at(&cursor, series_tick)[HISTORY_READY], 3);
    ck_assert_uint_eq(series_cursor_at(&cursor, series_tick)[HISTORY_ROLE], HISTORY_UNRECORDED);
    pass(DAY + HOUR);
    ck_assert_ptr_null(history_queue_find(1));
}
END_TEST

START_TEST(a_new_vhost_inherits_nothing_from_a_deleted_one_of_its_name)
{
    const struct history_lengths lengths = {{3}};
    struct history_vhost *old = history_vhost_hold(span_str("v"));
    history_vhost_lengths(span_str("v"), NULL, &lengths);
    history_vhost_forget(span_str("v"));
    history_vhost_lengths(span_str("v"), &lengths, NULL);
    history_vhost_count(old, METRIC_ACK, 1);
    ck_assert_ptr_null(history_vhost_find(span_str("v")));
    struct history_vhost *fresh = history_vhost_hold(span_str("v"));
    ck_assert_uint_eq(fresh->messages.totals[METRIC_ACK] + fresh->lengths.of[HISTORY_READY], 0);
    history_vhost_release(old);
    history_vhost_release(fresh);
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("series");
    tcase_set_timeout(tests, 300);
    tcase_add_checked_fixture(tests, setup, teardown);
    tcase_add_test(tests, a_rate_is_that_of_the_last_complete_tick);
    tcase_add_loop_test(tests, every_range_up_to_a_day_agrees_with_a_full_record, 0, 3);
    tcase_add_test(tests, a_steady_rate_stays_steady_where_it_was_thinned_out);
    tcase_add_test(tests, a_series_that_stops_changing_gives_its_memory_back);
    tcase_add_loop_test(tests, many_series_stay_within_the_bound_and_keep_their_rates, 0, 2);
    tcase_add_test(tests, a_sweep_of_many_series_takes_many_turns);
    tcase_add_test(tests, a_wall_clock_that_is_set_back_stops_nothing);
    tcase_add_test(tests, forgetting_keeps_the_values_and_recording_goes_on);
    tcase_add_test(tests, only_a_new_command_begins_the_series_of_a_queue_and_it_ends_after_a_day);
    tcase_add_test(tests, a_new_vhost_inherits_nothing_from_a_deleted_one_of_its_name);
    return suite_run("series", tests);
}
