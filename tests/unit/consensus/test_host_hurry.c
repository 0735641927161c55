// SPDX-License-Identifier: Apache-2.0
// Unhurried entries: when they are synced, on the leader and on followers. A sync takes 1 ms here.
// clang-format off
// links: node/base proto gen consensus consensus/raft consensus/solo consensus/wal consensus/store consensus/host tests/sim
// clang-format on
#include "tests/unit/consensus/host_fixture.h"

static uint64_t syncs_before[3];

static void start_counting(void)
{
    start();
    for (uint32_t i = 0; i < 3; i++) {
        syncs_before[i] = sim_disk_counters(s->nodes[i].disk)->syncs;
    }
}

static void expect_syncs(uint64_t count)
{
    for (uint32_t i = 0; i < 3; i++) {
        ck_assert_uint_eq(sim_disk_counters(s->nodes[i].disk)->syncs - syncs_before[i], count);
    }
}

static void propose_unhurried(void)
{
    const struct glog_part part = {"ack", 3};
    uint64_t index, term;
    ck_assert_int_eq(group_propose_unhurried(s->nodes[0].groups[0], &part, 1, true, &index, &term), RC_OK);
    sim_node_wake(&s->nodes[0], 0);
}

START_TEST(an_unhurried_entry_is_replicated_at_once_and_synced_later)
{
    start_counting();
    propose_unhurried();
    run_ms(4);
    ck_assert_uint_eq(status(2, 0).last, status(1, 0).last);
    ck_assert_uint_eq(machine(1, 0)->entries, 0);
    expect_syncs(0);
    run_ms(3);
    ck_assert_uint_eq(machine(1, 0)->entries, 1);
    expect_syncs(1);
}
END_TEST

START_TEST(unhurried_entries_that_are_held_back_are_committed_without_further_traffic)
{
    start_counting();
    propose_unhurried();
    sim_run_until(s, s->now + 400 * SIM_US);
    const uint64_t first = status(1, 0).last;
    propose_unhurried();
    propose_unhurried();
    sim_run_until(s, s->now + 400 * SIM_US);
    ck_assert_uint_eq(status(2, 0).last, first);
    run_ms(20);
    ck_assert_uint_eq(status(2, 0).durable, first + 2);
    ck_assert_uint_eq(machine(1, 0)->entries, 3);
}
END_TEST

START_TEST(an_unhurried_entry_between_two_ordinary_ones_wakes_no_follower)
{
    start_counting();
    ck_assert_int_eq(propose(1, 0, 100), RC_OK);
    sim_run_until(s, s->now + (_i == 0 ? 400 : 2000) * SIM_US);  // Before or after the followers' answers.
    const uint64_t first = status(1, 0).last;
    propose_unhurried();
    run_ms(2);
    ck_assert_uint_eq(status(1, 0).commit, first);
    ck_assert_uint_eq(status(2, 0).last, first);
    ck_assert_int_eq(propose(1, 0, 100), RC_OK);
    run_ms(2);
    ck_assert_uint_eq(machine(1, 0)->entries, 3);
    expect_syncs(2);
}
END_TEST

START_TEST(an_ordinary_entry_of_any_group_takes_it_along)
{
    start_counting();
    propose_unhurried();
    run_ms(1);
    ck_assert_int_eq(propose((uint32_t)_i + 1, (uint32_t)_i, 100), RC_OK);
    run_ms(2);
    ck_assert_uint_eq(status(1, 0).applied, status(1, 0).last);
    run_ms(7);
    expect_syncs(1);
}
END_TEST

START_TEST(hurrying_reaches_the_followers)
{
    start_counting();
    propose_unhurried();
    run_ms((uint64_t)_i);  // Before and after it was sent.
    group_hurry(s->nodes[0].groups[0]);
    sim_node_wake(&s->nodes[0], 0);
    run_ms(2);
    ck_assert_uint_eq(machine(1, 0)->entries, 1);
    expect_syncs(1);
}
END_TEST

START_TEST(a_stream_of_unhurried_entries_does_not_put_off_the_first)
{
    start_counting();
    for (int i = 0; i < 7; i++) {
        propose_unhurried();
        run_ms(1);
    }
    ck_assert_uint_ge(machine(1, 0)->entries, 4);
    expect_syncs(1);
    run_ms(20);
    ck_assert_uint_eq(machine(1, 0)->entries, 7);
}
END_TEST

START_TEST(on_a_slow_disk_the_wait_begins_after_the_running_sync)
{
    start_counting();
    s->faults.disk_delay_min = 20 * SIM_MS;
    ck_assert_int_eq(propose(1, 0, 100), RC_OK);
    run_ms(1);
    propose_unhurried();
    run_ms(21);
    ck_assert_int_eq(propose(1, 0, 100), RC_OK);
    run_ms(21);
    ck_assert_uint_eq(machine(1, 0)->entries, 3);
    expect_syncs(2);
}
END_TEST

int main(void)
{
    Suite *suite = suite_create("host_hurry");
    TCase *t = tcase_create("hurry");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_set_timeout(t, 60);
    tcase_add_test(t, an_unhurried_entry_is_replicated_at_once_and_synced_later);
    tcase_add_test(t, unhurried_entries_that_are_held_back_are_committed_without_further_traffic);
    tcase_add_loop_test(t, an_unhurried_entry_between_two_ordinary_ones_wakes_no_follower, 0, 2);
    tcase_add_loop_test(t, an_ordinary_entry_of_any_group_takes_it_along, 0, 2);
    tcase_add_loop_test(t, hurrying_reaches_the_followers, 0, 2);
    tcase_add_test(t, a_stream_of_unhurried_entries_does_not_put_off_the_first);
    tcase_add_test(t, on_a_slow_disk_the_wait_begins_after_the_running_sync);
    suite_add_tcase(suite, t);
    SRunner *r = srunner_create(suite);
    srunner_run_all(r, CK_NORMAL);
    const int failed = srunner_ntests_failed(r);
    srunner_free(r);
    return failed == 0 ? 0 : 1;
}
