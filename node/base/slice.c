// SPDX-License-Identifier: Apache-2.0
// A round-robin queue of tasks (slice.h). A slice ends when its time is over or its steps are used up. Time
// is that of the monotonic clock, which is cheap to read and never runs slower than the thread's CPU time.
#include "node/base/slice.h"
#include "node/base/list.h"
#include "node/base/steps.h"
#include "node/base/turn.h"
#include <stdlib.h>

enum { TASK_MS = 1 };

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
    const struct turn_slice slice = turn_slice_begin(clock, TASK_MS);
    while (t->step && t->step(t->ctx)) {
        steps_add(1);
        if (turn_slice_is_over(&slice, clock)) {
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
    const struct turn_slice slice = turn_slice_begin(clock, TURN_SLICE_MS);
    do {
        run_task(list_entry(list_pop(&tasks), struct task, link), clock);
    } while (slice_has_tasks() && !turn_slice_is_over(&slice, clock));
}
