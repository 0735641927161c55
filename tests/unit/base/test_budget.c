// SPDX-License-Identifier: Apache-2.0
// links: node/base
#include "node/base/budget.h"
#include "tests/unit/suite.h"

enum { HOLDERS = BUDGET_WAKES_MAX + 1, LIMIT = 100 };

static struct budget budget;
static struct holder {
    struct budget_waiter waiter;
    uint32_t wakes, items;
} holders[HOLDERS];

static void setup(void)
{
    memset(holders, 0, sizeof(holders));
    budget_init(&budget);
    budget.accounts[BUDGET_OUTPUT].limit = LIMIT;
    budget_charge(&budget, BUDGET_OUTPUT, LIMIT);
}

static void make_room(void)
{
    budget_release(&budget, BUDGET_OUTPUT, LIMIT);
}

static void take_all(struct budget_waiter *w)
{
    while (budget_admits(&budget, BUDGET_OUTPUT, w, take_all)) {
        budget_charge(&budget, BUDGET_OUTPUT, LIMIT / 2);
        container_of(w, struct holder, waiter)->items++;
    }
}

static void note_wake(struct budget_waiter *w)
{
    container_of(w, struct holder, waiter)->wakes++;
}

static bool asks(int holder)
{
    return budget_admits(&budget, BUDGET_OUTPUT, &holders[holder].waiter, note_wake);
}

START_TEST(greedy_holders_take_turns)
{
    for (int i = 0; i < 3; i++) {
        take_all(&holders[i].waiter);
    }
    for (int i = 0; i < 15; i++) {
        ck_assert(!budget_is_due(&budget));
        make_room();
        take_all(&holders[0].waiter);
        ck_assert(budget_is_due(&budget));
        budget_turn(&budget);
    }
    for (int i = 0; i < 3; i++) {
        ck_assert_uint_eq(holders[i].items, 10);
    }
}
END_TEST

START_TEST(a_newcomer_passes_only_those_who_have_left)
{
    ck_assert(!asks(0));
    make_room();
    ck_assert(!asks(1));
    budget_leave(&holders[0].waiter);
    budget_leave(&holders[1].waiter);
    budget_leave(&holders[2].waiter);
    ck_assert(asks(2));
    budget_turn(&budget);
    ck_assert_uint_eq(holders[0].wakes + holders[1].wakes, 0);
}
END_TEST

START_TEST(a_waiter_that_is_woken_in_vain_keeps_its_place)
{
    ck_assert(!asks(0) && !asks(1) && !asks(2));
    make_room();
    budget_turn(&budget);
    budget_charge(&budget, BUDGET_OUTPUT, LIMIT);
    ck_assert(!asks(3) && !asks(1) && !asks(0) && !asks(2));
    for (int i = 0; i < 4; i++) {
        ck_assert(budget_is_waiting(&holders[i].waiter));
        ck_assert(budget_line_wake(&budget.accounts[BUDGET_OUTPUT].line));
        ck_assert(!budget_is_waiting(&holders[i].waiter));
    }
}
END_TEST

START_TEST(a_long_line_is_served_over_several_turns)
{
    for (int i = 0; i < HOLDERS; i++) {
        ck_assert(!asks(i));
    }
    make_room();
    budget_turn(&budget);
    ck_assert_uint_eq(holders[HOLDERS - 1].wakes, 0);
    ck_assert(asks(0));
    ck_assert(budget_is_due(&budget));
    budget_turn(&budget);
    ck_assert_uint_eq(holders[HOLDERS - 1].wakes, 1);
}
END_TEST

START_TEST(each_power_of_two_is_a_size_class)
{
    ck_assert_uint_eq(budget_size_class(0), 0);
    ck_assert_uint_eq(budget_size_class((256 << 10) - 1), 0);
    ck_assert_uint_eq(budget_size_class(256 << 10), 1);
    ck_assert_uint_eq(budget_size_class(UINT64_MAX), BUDGET_SIZE_CLASSES - 1);
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("line");
    tcase_add_checked_fixture(tests, setup, NULL);
    tcase_add_test(tests, greedy_holders_take_turns);
    tcase_add_test(tests, a_newcomer_passes_only_those_who_have_left);
    tcase_add_test(tests, a_waiter_that_is_woken_in_vain_keeps_its_place);
    tcase_add_test(tests, a_long_line_is_served_over_several_turns);
    tcase_add_test(tests, each_power_of_two_is_a_size_class);
    return suite_run("budget", tests);
}
