// SPDX-License-Identifier: Apache-2.0
// How an operation does work that grows with the number of objects without holding up a worker: it walks in
// slices (node/base/slice.h), or hands what needs no broker to the management thread.
//
// Thread: call these on worker 0. `done` is called there, and never from inside the call. `what` is static
// text for the log of long turns, usually the name of the operation.
#pragma once
#include "node/base/slice.h"
#include "node/broker/walk.h"
#include "node/mgmt/operation.h"

// Visits the broker's objects on worker 0. The visitor is copied. A callback must copy what it wants to keep.
void mgmt_walk(struct mgmt *c, const char *what, const struct broker_visitor *visitor,
               void (*done)(void *ctx), void *ctx);

// On each worker of this node in turn, calls `begin` and then `step` until that returns false.
void mgmt_walk_workers(struct mgmt *c, const char *what, void (*begin)(void *ctx, uint32_t worker),
                       slice_step_fn *step, void (*done)(void *ctx), void *ctx);

// Calls `each` for every group that has a replica on this node, on the worker that owns it.
void mgmt_walk_groups(struct mgmt *c, const char *what, void (*each)(void *ctx, struct group *g),
                      void (*done)(void *ctx), void *ctx);

// Calls `run` on the management thread, for parsing, encoding or sorting. It may use only what `ctx` owns.
void mgmt_offload(struct mgmt *c, const char *what, void (*run)(void *ctx), void (*done)(void *ctx),
                  void *ctx);
// Whether encoding, copying or freeing the value could take more than about a millisecond. This call does
// not.
bool json_is_large(json_t *value);
// Drops a reference, which may be NULL. A large value is freed on the management thread, after the present
// callback has returned.
void mgmt_release(struct mgmt *c, json_t *value);
