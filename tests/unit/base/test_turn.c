// SPDX-License-Identifier: Apache-2.0
// Measuring loop turns, and running tasks in slices, on clocks that the test moves.
// links: node/base
#include "node/base/log.h"
#include "node/base/map.h"
#include "node/base/slice.h"
#include "node/base/steps.h"
#include "node/base/turn.h"
#include <check.h>
#include <stdio.h>

enum { MS = 1000000 };

static uint64_t now_ns, cpu_ns, cpu_readings;

static uint64_t read_mono(void *ctx)
{
    (void)ctx;
    return now_ns;
}

static int64_t read_wall(void *ctx)
{
    (void)ctx;
    return (int64_t)(now_ns / MS);
}

static uint64_t read_cpu(void)
{
    cpu_readings++;
    return cpu_ns;
}

static const struct clock test_clock = {.mono_ns = read_mono, .wall_ms = read_wall};

static void setup(void)
{
    turn_watch("worker-0", &test_clock, read_cpu);
}

static void work(const char *what, uint64_t ns)
{
    turn_doing(what);
    now_ns += ns;
    cpu_ns += ns;
}

static void whole_turn(uint64_t ms)
{
    work("work", ms * MS);
    turn_end();
}

START_TEST(a_turn_counts_cpu_time_and_names_what_took_most_of_it)
{
    turn_doing("waiting");
    now_ns += 5000ull * MS;
    work("one long step", 8ull * MS);
    for (int i = 0; i < 10; i++) {
        work("short steps", 2ull * MS);
    }
    turn_end();
    ck_assert_uint_eq(turn_longest_since(0).cpu_ns, 28ull * MS);
    ck_assert_str_eq(turn_longest_since(0).doing, "short steps");
}
END_TEST

START_TEST(the_longest_turn_is_found_for_any_start)
{
    whole_turn(90);  // Ends at 90 ms.
    whole_turn(10);
    whole_turn(30);  // Ends at 130 ms.
    whole_turn(5);
    ck_assert_uint_eq(turn_longest_since(90).cpu_ns, 90ull * MS);
    ck_assert_uint_eq(turn_longest_since(91).cpu_ns, 30ull * MS);
    ck_assert_uint_eq(turn_longest_since(131).cpu_ns, 5ull * MS);
    ck_assert_uint_eq(turn_longest_since(136).cpu_ns, 0);
}
END_TEST

START_TEST(a_turn_is_not_forgotten_when_too_many_are_kept)
{
    for (uint64_t ms = 200; ms > 0; ms--) {
        const int64_t since_ms = read_wall(NULL) + 1;
        whole_turn(ms);
        ck_assert_uint_ge(turn_longest_since(since_ms).cpu_ns, ms * MS);
    }
}
END_TEST

START_TEST(short_turns_read_the_cpu_clock_once_a_millisecond)
{
    cpu_readings = 0;
    for (int i = 0; i < 1000; i++) {
        work("work", 10000);
        turn_end();
    }
    ck_assert_uint_eq(cpu_readings, 10);
}
END_TEST

static char logged[512];

static void keep_line(void *ctx, enum log_level level, const char *line)
{
    (void)ctx;
    ck_assert_int_eq(level, LOG_WARNING);
    snprintf(logged, sizeof(logged), "%s", line);
}

START_TEST(a_turn_of_over_250_ms_is_logged_with_what_it_was_doing)
{
    log_set_sink(keep_line, NULL);
    whole_turn(250);
    turn_doing("waiting");
    now_ns += 5000ull * MS;
    turn_end();
    ck_assert_str_eq(logged, "");
    work("list_queues", 200ull * MS);
    work("streams", 51ull * MS);
    turn_end();
    ck_assert_ptr_nonnull(
        strstr(logged, "one loop turn of worker-0 took 251 ms of CPU time, 200 ms of it for list_queues"));
    log_set_sink(NULL, NULL);
}
END_TEST

static bool count_down(void *ctx)
{
    now_ns += MS / 10;
    return --*(int *)ctx > 0;
}

static void mark_done(void *ctx)
{
    *(int *)ctx = -1;
}

START_TEST(tasks_share_one_slice_and_a_short_one_overtakes_long_ones)
{
    int left[21];
    for (int i = 0; i < 21; i++) {
        left[i] = i < 20 ? 1000 : 5;
        slice_start("counting", count_down, mark_done, &left[i]);
    }
    while (left[20] != -1) {
        const uint64_t before_ns = now_ns;
        slice_run(&test_clock);
        ck_assert_uint_le(now_ns - before_ns, (TURN_SLICE_MS + 1ull) * MS);
    }
    ck_assert_int_gt(left[0], 900);
    while (slice_has_tasks()) {
        slice_run(&test_clock);
    }
    ck_assert_int_eq(left[0], -1);
}
END_TEST

START_TEST(a_slice_is_shorter_in_a_turn_that_is_long_already)
{
    ck_assert_uint_eq(turn_slice_begin(&test_clock, 8).end_ns, now_ns + 8ull * MS);
    work("the first part", 20ull * MS);
    turn_doing("the next part");
    ck_assert_uint_eq(turn_slice_begin(&test_clock, 8).end_ns, now_ns + 2ull * MS);
    turn_end();
    ck_assert_uint_eq(turn_slice_begin(&test_clock, 8).end_ns, now_ns + 8ull * MS);
}
END_TEST

static int finished;

static void finish_in_order(void *ctx)
{
    now_ns += MS;
    ck_assert_int_eq(*(int *)ctx, finished++);
}

START_TEST(deferred_calls_keep_their_order_and_share_the_slice)
{
    int numbers[100];
    for (int i = 0; i < 100; i++) {
        numbers[i] = i;
        slice_defer("a request", finish_in_order, &numbers[i]);
    }
    for (int turns = 1; slice_has_tasks(); turns++) {
        slice_run(&test_clock);
        ck_assert_int_eq(finished, turns * TURN_SLICE_MS);
    }
    ck_assert_int_eq(finished, 100);
}
END_TEST

START_TEST(steps_are_counted_for_each_turn_whatever_the_clocks_say)
{
    whole_turn(100);
    turn_doing("a little");
    steps_add(2000);
    turn_doing("a lot");
    steps_add(50000);
    turn_end();
    now_ns += MS;
    turn_doing("later");
    steps_add(3000);
    turn_end();
    ck_assert_uint_eq(turn_most_steps_since(0).steps, 52000);
    ck_assert_str_eq(turn_most_steps_since(0).doing, "a lot");
    ck_assert_uint_eq(turn_most_steps_since(101).steps, 3000);
    ck_assert_str_eq(turn_most_steps_since(101).doing, "later");
    ck_assert_uint_eq(turn_most_steps_since(102).steps, 0);
}
END_TEST

enum { LOOKUPS = 2000000, SLICE_STEPS = TURN_SLICE_MS * STEPS_PER_MS };

static bool look_up(void *ctx)
{
    static const struct map empty;
    return !map_get(&empty, 1) && --*(int *)ctx > 0;
}

// The clocks stand still in the next three, as on an infinitely fast machine.
START_TEST(a_task_ends_its_slice_by_steps)
{
    int left = LOOKUPS;
    slice_start("looking", look_up, mark_done, &left);
    while (slice_has_tasks()) {
        slice_run(&test_clock);
        turn_end();
    }
    ck_assert_uint_ge(turn_most_steps_since(0).steps, SLICE_STEPS);
    ck_assert_uint_le(turn_most_steps_since(0).steps, SLICE_STEPS + STEPS_PER_MS);
}
END_TEST

START_TEST(a_loop_runs_out_of_time_by_steps)
{
    for (int left = LOOKUPS; left > 0; turn_end()) {
        while (look_up(&left) && turn_has_time()) {
        }
    }
    ck_assert_uint_ge(turn_most_steps_since(0).steps, SLICE_STEPS);
    ck_assert_uint_le(turn_most_steps_since(0).steps, SLICE_STEPS + 2 * STEPS_FOR_LOOKUP);
}
END_TEST

START_TEST(the_same_work_without_slices_shows_as_one_long_turn)
{
    for (int left = LOOKUPS; look_up(&left);) {
    }
    turn_end();
    ck_assert_uint_eq(turn_most_steps_since(0).steps, (uint64_t)LOOKUPS * STEPS_FOR_LOOKUP);
}
END_TEST

int main(void)
{
    Suite *s = suite_create("turn");
    TCase *t = tcase_create("turn");
    tcase_add_checked_fixture(t, setup, NULL);
    tcase_add_test(t, a_turn_counts_cpu_time_and_names_what_took_most_of_it);
    tcase_add_test(t, the_longest_turn_is_found_for_any_start);
    tcase_add_test(t, a_turn_is_not_forgotten_when_too_many_are_kept);
    tcase_add_test(t, short_turns_read_the_cpu_clock_once_a_millisecond);
    tcase_add_test(t, tasks_share_one_slice_and_a_short_one_overtakes_long_ones);
    tcase_add_test(t, a_turn_of_over_250_ms_is_logged_with_what_it_was_doing);
    tcase_add_test(t, deferred_calls_keep_their_order_and_share_the_slice);
    tcase_add_test(t, steps_are_counted_for_each_turn_whatever_the_clocks_say);
    tcase_add_test(t, a_task_ends_its_slice_by_steps);
    tcase_add_test(t, a_slice_is_shorter_in_a_turn_that_is_long_already);
    tcase_add_test(t, a_loop_runs_out_of_time_by_steps);
    tcase_add_test(t, the_same_work_without_slices_shows_as_one_long_turn);
    suite_add_tcase(s, t);
    SRunner *r = srunner_create(s);
    srunner_run_all(r, CK_NORMAL);
    const int failed = srunner_ntests_failed(r);
    srunner_free(r);
    return failed != 0;
}
