// SPDX-License-Identifier: Apache-2.0
// links: node/base
#include "node/base/retry.h"
#include "node/base/units.h"
#include "tests/unit/suite.h"

START_TEST(pauses_double_up_to_the_longest)
{
    const uint64_t pauses_ms[] = {100, 200, 400, 800, 1000, 1000};
    struct retry r = {0};
    uint64_t now = 77 * NS_PER_S;
    for (size_t i = 0; i < sizeof(pauses_ms) / sizeof(pauses_ms[0]); i++) {
        ck_assert(retry_is_due(&r, now));
        ck_assert_uint_eq(retry_later(&r, RETRY_FAILED, now), now + pauses_ms[i] * NS_PER_MS);
        now = r.at_ns;
        ck_assert(!retry_is_due(&r, now - 1));
    }
}
END_TEST

START_TEST(pauses_begin_anew_after_a_reset_or_a_quiet_time)
{
    struct retry r = {0};
    retry_later(&r, RETRY_DIAL, 0);
    retry_later(&r, RETRY_DIAL, r.at_ns + retry_longest_ns(RETRY_DIAL));
    ck_assert_uint_eq(r.pause_ms, 40);
    retry_later(&r, RETRY_DIAL, r.at_ns + retry_longest_ns(RETRY_DIAL) + 1);
    ck_assert_uint_eq(r.pause_ms, 20);
    retry_reset(&r);
    ck_assert(retry_is_due(&r, 0));
    ck_assert_uint_eq(retry_later(&r, RETRY_DIAL, 0), retry_shortest_ns(RETRY_DIAL));
}
END_TEST

START_TEST(a_pause_stays_within_the_policy_of_its_own_attempt)
{
    struct retry r = {0};
    ck_assert_uint_eq(retry_pause_ms(&r, RETRY_POLL), 1);
    ck_assert_uint_eq(retry_pause_ms(&r, RETRY_RARELY), 5000);
    ck_assert_uint_eq(retry_pause_ms(&r, RETRY_SOON), 100);
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("retry");
    tcase_add_test(tests, pauses_double_up_to_the_longest);
    tcase_add_test(tests, pauses_begin_anew_after_a_reset_or_a_quiet_time);
    tcase_add_test(tests, a_pause_stays_within_the_policy_of_its_own_attempt);
    return suite_run("retry", tests);
}
