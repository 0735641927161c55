// SPDX-License-Identifier: Apache-2.0
// links: node/base
#include "consensus/wal/sync_times.h"
#include "tests/unit/suite.h"

enum { US = 1000, SMALL = 1000, BATCHES = 32 };

// Adds batches that take the two times in turn, and says whether syncs overlap after the last.
static bool overlaps_after(struct sync_times *t, int even_us, int odd_us, uint64_t bytes)
{
    for (int i = 0; i < BATCHES; i++) {
        sync_times_add(t, (uint64_t)(i % 2 ? odd_us : even_us) * US, bytes);
    }
    return sync_times_favour_overlap(t);
}

START_TEST(syncs_overlap_while_every_one_is_slow)
{
    struct sync_times t = {0};
    ck_assert(!overlaps_after(&t, 200, 300, SMALL));
    ck_assert(overlaps_after(&t, 2200, 2300, SMALL));
    sync_times_add(&t, UINT64_C(200) * US, SMALL);
    ck_assert(sync_times_favour_overlap(&t));
    ck_assert(!overlaps_after(&t, 200, 300, SMALL));
}
END_TEST

START_TEST(syncs_do_not_overlap_on_a_fast_disk_that_is_busy)
{
    struct sync_times t = {0};
    ck_assert(!overlaps_after(&t, 200, 20000, SMALL));
    ck_assert_uint_gt(t.mean_ns, OVERLAP_SYNC_MIN_NS);
}
END_TEST

START_TEST(syncs_do_not_overlap_if_their_bytes_take_the_time)
{
    struct sync_times t = {0};
    ck_assert(!overlaps_after(&t, 5000, 5000, 4 << 20));
    ck_assert(overlaps_after(&t, 5000, 5000, 1 << 20));
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("sync_times");
    tcase_add_test(tests, syncs_overlap_while_every_one_is_slow);
    tcase_add_test(tests, syncs_do_not_overlap_on_a_fast_disk_that_is_busy);
    tcase_add_test(tests, syncs_do_not_overlap_if_their_bytes_take_the_time);
    return suite_run("sync_times", tests);
}
