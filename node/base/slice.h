// SPDX-License-Identifier: Apache-2.0
// Long work in small steps. The tasks of a worker take turns, and together they use a few milliseconds of
// each loop turn, however many there are. Clients, heartbeats and elections are served in between.
//
// Thread: a task runs on the worker that started it.
#pragma once
#include "node/base/env.h"

// Does one small piece of work, such as one object, and returns whether there is more. Anything may change
// between two steps, so a step must not keep a pointer to an object that it does not own.
typedef bool slice_step_fn(void *ctx);
// Calls `step` until it returns false, and then `done`. Neither is called from inside the call. `what` is
// static text for the log of long turns.
void slice_start(const char *what, slice_step_fn *step, void (*done)(void *ctx), void *ctx);
// A task of one step. Such tasks run in the order in which they were deferred.
void slice_defer(const char *what, void (*fn)(void *ctx), void *ctx);
// The worker calls this once in each turn, and does not sleep while there are tasks.
void slice_run(const struct clock *clock);
bool slice_has_tasks(void);
