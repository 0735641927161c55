// SPDX-License-Identifier: Apache-2.0
// links: consensus node/base
// The rules of consensus/quorum.h as tables, for majorities and for two other quorums.
#include "consensus/quorum.h"
#include "tests/unit/suite.h"
#include <string.h>

static uint32_t every_voter(uint32_t voters)
{
    return voters;
}

static const struct quorum ALL_COMMIT = {.to_commit = every_voter, .to_elect = quorum_majority};
static const struct quorum ALL_ELECT = {.to_commit = quorum_majority, .to_elect = every_voter};
#define MAJORITY quorum_of_majorities

// In each text, the character at position n is the answer if n voters are present.
static const struct {
    const struct quorum *quorum;
    uint32_t voters, needed;
    const char *can_commit, *can_elect, *has_every_commit;
} COUNTS[] = {
    // clang-format off
    {&MAJORITY,   0, 1, "-",        "-",        "y"},
    {&MAJORITY,   1, 1, "-y",       "-y",       "-y"},
    {&MAJORITY,   2, 2, "--y",      "--y",      "-yy"},
    {&MAJORITY,   3, 2, "--yy",     "--yy",     "--yy"},
    {&MAJORITY,   4, 3, "---yy",    "---yy",    "--yyy"},
    {&MAJORITY,   5, 3, "---yyy",   "---yyy",   "---yyy"},
    {&MAJORITY,   6, 4, "----yyy",  "----yyy",  "---yyyy"},
    {&MAJORITY,   7, 4, "----yyyy", "----yyyy", "----yyyy"},
    {&ALL_COMMIT, 0, 1, "-",        "-",        "y"},
    {&ALL_COMMIT, 1, 1, "-y",       "-y",       "-y"},
    {&ALL_COMMIT, 3, 3, "---y",     "--yy",     "-yyy"},
    {&ALL_COMMIT, 4, 4, "----y",    "---yy",    "-yyyy"},
    {&ALL_ELECT,  3, 3, "--yy",     "---y",     "--yy"},
    {&ALL_ELECT,  5, 5, "---yyy",   "-----y",   "---yyy"},
    // clang-format on
};

static const struct {
    const struct quorum *quorum;
    uint32_t voters, present;
    int spare;
} SPARES[] = {
    {&MAJORITY, 0, 0, -1},   {&MAJORITY, 1, 1, 0},   {&MAJORITY, 2, 2, 0},  {&MAJORITY, 3, 0, -2},
    {&MAJORITY, 3, 1, -1},   {&MAJORITY, 3, 2, 0},   {&MAJORITY, 3, 3, 1},  {&MAJORITY, 4, 4, 1},
    {&MAJORITY, 5, 4, 1},    {&MAJORITY, 5, 5, 2},   {&MAJORITY, 7, 7, 3},  {&ALL_COMMIT, 3, 3, 0},
    {&ALL_COMMIT, 3, 2, -1}, {&ALL_COMMIT, 7, 7, 0}, {&ALL_ELECT, 5, 5, 0}, {&ALL_ELECT, 5, 3, -2},
};

static const struct {
    const struct quorum *quorum;
    uint32_t voters;
    uint64_t values[7], reached;
} INDEXES[] = {
    {&MAJORITY, 1, {12}, 12},
    {&MAJORITY, 2, {12, 5}, 5},
    {&MAJORITY, 3, {0, 0, 12}, 0},
    {&MAJORITY, 3, {5, 12, 9}, 9},
    {&MAJORITY, 3, {12, 0, 12}, 12},
    {&MAJORITY, 3, {UINT64_MAX, 1, UINT64_MAX}, UINT64_MAX},
    {&MAJORITY, 4, {12, 5, 12, 4}, 5},
    {&MAJORITY, 5, {1, 2, 3, 4, 5}, 3},
    {&MAJORITY, 6, {6, 5, 4, 3, 2, 1}, 3},
    {&MAJORITY, 7, {9, 1, 9, 1, 9, 1, 8}, 8},
    {&ALL_COMMIT, 1, {12}, 12},
    {&ALL_COMMIT, 3, {12, 5, 12}, 5},
    {&ALL_COMMIT, 5, {7, 7, 7, 7, 0}, 0},
    {&ALL_ELECT, 3, {5, 12, 9}, 9},
};

START_TEST(voters_commit_elect_and_keep_commits_as_the_table_says)
{
    const struct quorum *q = COUNTS[_i].quorum;
    const uint32_t voters = COUNTS[_i].voters, needed = COUNTS[_i].needed;
    ck_assert_uint_eq(strlen(COUNTS[_i].can_commit), voters + 1);
    ck_assert_uint_eq(quorum_needed(q, voters), needed);
    for (uint32_t present = 0; present <= voters; present++) {
        ck_assert_int_eq(quorum_can_commit(q, voters, present), COUNTS[_i].can_commit[present] == 'y');
        ck_assert_int_eq(quorum_can_elect(q, voters, present), COUNTS[_i].can_elect[present] == 'y');
        ck_assert_int_eq(quorum_is_available(q, voters, present), present >= needed);
        ck_assert_int_eq(quorum_has_every_commit(q, voters, present),
                         COUNTS[_i].has_every_commit[present] == 'y');
    }
}
END_TEST

START_TEST(spare_voters_are_those_beyond_the_needed)
{
    ck_assert_int_eq(quorum_spare(SPARES[_i].quorum, SPARES[_i].voters, SPARES[_i].present),
                     SPARES[_i].spare);
}
END_TEST

START_TEST(an_index_is_reached_in_whatever_order_the_voters_stand)
{
    const uint32_t voters = INDEXES[_i].voters;
    for (uint32_t first = 0; first < voters; first++) {
        uint64_t values[7];
        for (uint32_t i = 0; i < voters; i++) {
            values[i] = INDEXES[_i].values[(first + i) % voters];
        }
        ck_assert_uint_eq(quorum_reached(INDEXES[_i].quorum, values, voters), INDEXES[_i].reached);
    }
}
END_TEST

int main(void)
{
    TCase *tc = tcase_create("quorum");
    tcase_add_loop_test(tc, voters_commit_elect_and_keep_commits_as_the_table_says, 0,
                        sizeof(COUNTS) / sizeof(COUNTS[0]));
    tcase_add_loop_test(tc, spare_voters_are_those_beyond_the_needed, 0, sizeof(SPARES) / sizeof(SPARES[0]));
    tcase_add_loop_test(tc, an_index_is_reached_in_whatever_order_the_voters_stand, 0,
                        sizeof(INDEXES) / sizeof(INDEXES[0]));
    return suite_run("quorum", tc);
}
