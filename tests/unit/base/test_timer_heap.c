// SPDX-License-Identifier: Apache-2.0
// links: node/base
#include "node/base/env.h"
#include "node/base/mem.h"
#include "node/base/timer_heap.h"
#include "tests/unit/suite.h"

enum { ITEMS = 300 };

static struct item {
    struct timer timer;
    uint64_t at_ns, order;  // The model; UINT64_MAX: not set.
    uint32_t fired;
} items[ITEMS];
static struct timer_heap heap;

static void teardown(void)
{
    timer_heap_deinit(&heap);
    memset(items, 0, sizeof(items));
}

static const struct item *earliest_of_model(void)
{
    const struct item *first = &items[0];
    for (const struct item *i = items; i < items + ITEMS; i++) {
        first = i->at_ns < first->at_ns || (i->at_ns == first->at_ns && i->order < first->order) ? i : first;
    }
    return first;
}

START_TEST(random_changes_agree_with_a_search_of_all_timers)
{
    struct rng rng;
    rng_seed(&rng, 1);
    for (int i = 0; i < ITEMS; i++) {
        items[i].at_ns = UINT64_MAX;
    }
    for (uint64_t step = 0; step < 20000; step++) {
        struct item *i = &items[rng_below(&rng, ITEMS)];
        uint64_t at_ns = rng_below(&rng, 10) == 0 ? UINT64_MAX : step / 100 + rng_below(&rng, 50);
        const uint64_t action = rng_below(&rng, 4);
        if (action == 0 && heap.count > 0) {
            i = container_of(timer_heap_first_due(&heap, UINT64_MAX), struct item, timer);
            timer_cancel(&heap, &i->timer);
            at_ns = UINT64_MAX;
        } else if (action == 1) {
            ck_assert(timer_set_if_earlier(&heap, &i->timer, at_ns) == (at_ns < i->at_ns));
            if (at_ns >= i->at_ns) {
                continue;
            }
        } else {
            timer_set(&heap, &i->timer, at_ns);
        }
        i->at_ns = at_ns;
        i->order = step;
        const struct item *first = earliest_of_model();
        ck_assert_uint_eq(timer_heap_next(&heap), first->at_ns);
        ck_assert(timer_heap_first_due(&heap, first->at_ns) == (heap.count > 0 ? &first->timer : NULL));
        ck_assert(first->at_ns == 0 || timer_heap_first_due(&heap, first->at_ns - 1) == NULL);
    }
}
END_TEST

// Item 0 sets itself again for a time long past, and cancels item 1.
static void fire(struct timer *t)
{
    container_of(t, struct item, timer)->fired++;
    if (t == &items[0].timer) {
        timer_set(&heap, t, 0);
        timer_cancel(&heap, &items[1].timer);
    }
}

START_TEST(a_timer_set_while_firing_waits_and_does_not_hold_up_others)
{
    const uint64_t times[] = {10, 20, 30, 31};
    for (int i = 0; i < 4; i++) {
        timer_set(&heap, &items[i].timer, times[i]);
    }
    timer_heap_fire(&heap, 30, fire);
    const uint32_t expected[] = {1, 0, 1, 0};
    for (int i = 0; i < 4; i++) {
        ck_assert_uint_eq(items[i].fired, expected[i]);
    }
    timer_heap_fire(&heap, 30, fire);
    ck_assert_uint_eq(items[0].fired, 2);
    ck_assert_uint_eq(heap.count, 2);
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("timers");
    tcase_set_timeout(tests, 60);
    tcase_add_checked_fixture(tests, NULL, teardown);
    tcase_add_test(tests, random_changes_agree_with_a_search_of_all_timers);
    tcase_add_test(tests, a_timer_set_while_firing_waits_and_does_not_hold_up_others);
    return suite_run("timer_heap", tests);
}
