// SPDX-License-Identifier: Apache-2.0
// links: node/base
// The simulator's check of the redelivered flag.
#include "tests/sim/sim_arrivals.h"
#include "tests/unit/suite.h"

enum { UNFLAGGED, FLAGGED };

START_TEST(a_repeat_may_overtake_the_original_on_another_channel)
{
    struct sim_arrivals a = {0};
    ck_assert(sim_arrivals_add(&a, /*channel*/ 0, /*opened*/ 1, /*now*/ 10, FLAGGED));
    ck_assert(sim_arrivals_add(&a, /*channel*/ 1, /*opened*/ 1, /*now*/ 20, UNFLAGGED));
}
END_TEST

START_TEST(only_one_arrival_may_lack_the_flag)
{
    struct sim_arrivals a = {0};
    ck_assert(sim_arrivals_add(&a, /*channel*/ 0, /*opened*/ 1, /*now*/ 10, UNFLAGGED));
    ck_assert(sim_arrivals_add(&a, /*channel*/ 1, /*opened*/ 1, /*now*/ 20, FLAGGED));
    ck_assert(!sim_arrivals_add(&a, /*channel*/ 2, /*opened*/ 1, /*now*/ 30, UNFLAGGED));
}
END_TEST

START_TEST(a_repeat_may_not_overtake_the_original_on_its_own_channel)
{
    struct sim_arrivals a = {0};
    ck_assert(sim_arrivals_add(&a, /*channel*/ 0, /*opened*/ 1, /*now*/ 10, FLAGGED));
    ck_assert(!sim_arrivals_add(&a, /*channel*/ 0, /*opened*/ 1, /*now*/ 20, UNFLAGGED));
}
END_TEST

START_TEST(a_channel_opened_after_the_first_arrival_needs_the_flag)
{
    struct sim_arrivals a = {0};
    ck_assert(sim_arrivals_add(&a, /*channel*/ 0, /*opened*/ 1, /*now*/ 10, FLAGGED));
    ck_assert(sim_arrivals_add(&a, /*channel*/ 1, /*opened*/ 1, /*now*/ 20, FLAGGED));
    ck_assert(!sim_arrivals_add(&a, /*channel*/ 2, /*opened*/ 15, /*now*/ 30, UNFLAGGED));
}
END_TEST

int main(void)
{
    TCase *tc = tcase_create("arrivals");
    tcase_add_test(tc, a_repeat_may_overtake_the_original_on_another_channel);
    tcase_add_test(tc, only_one_arrival_may_lack_the_flag);
    tcase_add_test(tc, a_repeat_may_not_overtake_the_original_on_its_own_channel);
    tcase_add_test(tc, a_channel_opened_after_the_first_arrival_needs_the_flag);
    return suite_run("arrivals", tc);
}
