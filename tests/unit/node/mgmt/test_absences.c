// SPDX-License-Identifier: Apache-2.0
// links: all
#include "node/base/units.h"
#include "node/mgmt/history/absences.h"
#include "tests/unit/suite.h"
#include <stdlib.h>

static void note(struct absences *a, uint32_t node, enum node_verdict verdict, uint64_t at_s)
{
    absences_note(a, node, verdict, at_s * MS_PER_S * NS_PER_MS);
}

// The wall clock equals the monotonic one, and reads 1,000 s.
static void check_start(const struct absences *a, size_t count, const char *expected)
{
    json_t *all = absences_json(a, UINT64_C(1000000) * NS_PER_MS, 1000000);
    char *text = json_dumps(all, JSON_COMPACT);
    ck_assert_uint_eq(json_array_size(all), count);
    ck_assert_msg(strncmp(text, expected, strlen(expected)) == 0, "%.200s", text);
    free(text);
    json_decref(all);
}

START_TEST(an_absence_lasts_from_the_silence_to_the_next_verdict)
{
    struct absences a = {0};
    note(&a, 2, NODE_ALIVE, 5);
    note(&a, 2, NODE_SUSPECT, 10);
    note(&a, 3, NODE_SUSPECT, 12);
    note(&a, 2, _i ? NODE_DEAD : NODE_ALIVE, 20);
    note(&a, 2, NODE_DEAD, 30);
    check_start(&a, 2, "[[2,9000,20000],[3,11000,1000000]]");
}
END_TEST

START_TEST(a_forgotten_absence_may_be_that_of_any_node)
{
    struct absences a = {0};
    note(&a, 3, NODE_SUSPECT, 5);
    for (uint64_t i = 1; i <= ABSENCES_MAX; i++) {
        note(&a, 2, NODE_SUSPECT, 10 * i);
        note(&a, 2, NODE_ALIVE, 10 * i + 2);
    }
    check_start(&a, ABSENCES_MAX + 1, "[[0,0,12000],[3,4000,1000000],[2,19000,22000],");
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("absences");
    tcase_add_loop_test(tests, an_absence_lasts_from_the_silence_to_the_next_verdict, 0, 2);
    tcase_add_test(tests, a_forgotten_absence_may_be_that_of_any_node);
    return suite_run("absences", tests);
}
