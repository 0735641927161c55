// SPDX-License-Identifier: Apache-2.0
// What queue_fsm_keep.c and kept_poison.c share.
#pragma once
#include "node/queue/fifo/kept/queue_fsm_keep.h"

enum { KEPT_TRIM_PER_COMMAND = 16384 };  // The leader goes on ticking while more have to go.

bool kept_has_policy(const struct queue_fsm *f);
uint64_t kept_now(const struct queue_fsm *f);
struct queue_kept *kept_begin(struct queue_fsm *f);  // Creates the state if the queue has none.
// The message leaves now. It must not be dropped yet, or its size is no longer known.
struct kept_message kept_message_of(const struct queue_fsm *f, queue_ref ref, enum kept_reason reason);

bool kept_poison_applies(const struct queue_fsm *f);  // The queue has reached FEATURE_LASTING_KEPT.
// These two need a queue that keeps. The first gives the time at which the oldest poison message has to go:
// 0 for at once, and UINT64_MAX for never.
uint64_t kept_poison_ends_at(const struct queue_fsm *f);
void kept_poison_trim(struct queue_fsm *f);
