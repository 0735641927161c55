// SPDX-License-Identifier: Apache-2.0
// Keeps top's knowledge current. Each part has a thread of its own, so that neither a slow listing nor a
// frozen node holds up the other parts or the screen. Call these functions on the main thread.
#pragma once
#include "node/tools/ctl/target.h"
#include "node/tools/top/view.h"

struct gatherer;

// Gets the first summary, from the target or else from a node that is configured beside it. Without one it
// gives NULL, and the target's answer in `*failure`.
struct gatherer *gather_create(struct target *t, uint64_t interval_ms, json_t **failure);
void gather_destroy(struct gatherer *g);  // Only if gather_start was not called.

// Asks once for the other parts that the view shows, and waits for them.
void gather_once(struct gatherer *g, const struct top_view *v);
// Starts the threads. They use the target, and run until the process ends.
MUST_USE bool gather_start(struct gatherer *g);
// Tells the threads what the view shows now.
void gather_follow(struct gatherer *g, const struct top_view *v);
// Replaces the content of `k`, which begins zeroed. Returns whether an answer has come since the last call.
bool gather_read(struct gatherer *g, struct top_knowledge *k);
// Gives the answer with which a node has refused the login of --url, or NULL.
json_t *gather_refusal(struct gatherer *g);
void gather_release(struct gatherer *g, struct top_knowledge *k);
