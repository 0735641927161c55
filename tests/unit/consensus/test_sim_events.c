// SPDX-License-Identifier: Apache-2.0
// The simulator's events that are due later than any run ends, such as a queue's timer for the next day.
// clang-format off
// links: node/base proto gen consensus consensus/raft consensus/solo consensus/wal consensus/store consensus/host tests/sim
// clang-format on
#include "tests/sim/sim.h"
#include "tests/unit/suite.h"
#include <signal.h>

static const uint64_t far_delays[] = {(UINT64_C(1) << 40) - SIM_S, 24 * 3600 * SIM_S, UINT64_MAX - SIM_S};
static struct sim sim;
static uint64_t happened, dropped;

static void happen(struct sim *s, void *arg, uint64_t position)
{
    (void)s, (void)arg;
    happened++;
    ck_assert_uint_eq(happened, position);
}

static void drop(void *arg)
{
    (void)arg;
    dropped++;
}

START_TEST(a_far_event_waits_behind_all_others)
{
    happened = dropped = 0;
    sim_init_events(&sim, 1);
    sim_at_owned(&sim, far_delays[_i], happen, NULL, 3, drop);
    sim_at(&sim, 1000 * SIM_S, happen, NULL, 2);
    sim_at(&sim, SIM_S, happen, NULL, 1);
    sim_run_until(&sim, 1050 * SIM_S);
    sim_deinit_events(&sim);
    ck_assert_uint_eq(happened, 2);
    ck_assert_uint_eq(dropped, 1);
}
END_TEST

START_TEST(a_run_that_reaches_a_far_event_fails)
{
    sim_init_events(&sim, 1);
    sim_at(&sim, far_delays[0], happen, NULL, 1);
    (void)sim_step(&sim);
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("events");
    tcase_add_loop_test(t, a_far_event_waits_behind_all_others, 0, sizeof(far_delays) / sizeof(*far_delays));
    tcase_add_test_raise_signal(t, a_run_that_reaches_a_far_event_fails, SIGABRT);
    return suite_run("sim_events", t);
}
