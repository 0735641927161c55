// SPDX-License-Identifier: Apache-2.0
// A round-robin queue of tasks (slice.h). Slices are timed by the monotonic clock, which is cheap to read and
// never runs slower than the thread's CPU time.
#include "node/base/slice.h"
#include "node/base/list.h"
#include "node/base/turn.h"
#include <stdlib.h>

enum { TASK_NS = 1000000, ALL_TASKS_NS = TURN_SLICE_MS * 1000000 };

struct task {
    struct list link;
    const char *what;
    slice_step_fn *step;
    void (*done)(void *ctx);
    void *ctx;
};

static _Thread_local struct list tasks;  // Zero until the first task.

void slice_start(const char *what, slice_step_fn *step, void (*done)(void *ctx), void *ctx)
{
    if (!tasks.next) {
        list_init(&tasks);
    }
    struct task *t = mem_alloc(sizeof(*t));
    *t = (struct task){.what = what, .step = step, .done = done, .ctx = ctx};
    list_add_tail(&tasks, &t->link);
}

void slice_defer(const char *what, void (*fn)(void *ctx), void *ctx)
{
    slice_start(what, NULL, fn, ctx);
}

bool slice_has_tasks(void)
{
    return tasks.next && !list_is_empty(&tasks);
}

static void run_task(struct task *t, const struct clock *clock)
{
    turn_doing(t->what);
    const uint64_t end_ns = clock_mono_ns(clock) + TASK_NS;
    while (t->step && t->step(t->ctx)) {
        if (clock_mono_ns(clock) >= end_ns) {
            list_add_tail(&tasks, &t->link);
            return;
        }
    }
    t->done(t->ctx);
    free(t);
}

void slice_run(const struct clock *clock)
{
    if (!slice_has_tasks()) {
        return;
    }
    const uint64_t end_ns = clock_mono_ns(clock) + ALL_TASKS_NS;
    do {
        run_task(list_entry(list_pop(&tasks), struct task, link), clock);
    } while (slice_has_tasks() && clock_mono_ns(clock) < end_ns);
}
