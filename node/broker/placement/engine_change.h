// SPDX-License-Identifier: Apache-2.0
// Changes of a queue's engine, and moves, for the files of node/broker. Thread: the broker's worker.
#pragma once
#include "node/broker/queue_parts.h"
#include "node/queue/queue_engine_plan.h"

// engine_change.c
void engine_changes_init(struct broker *b);
void engine_changes_deinit(struct broker *b);
// The queue's record, settings or leader have changed. If it is led here, its engine is looked at soon.
void engine_change_note(struct broker *b, struct queue *q);
bool engine_change_is_pending(struct broker *b, uint64_t group);
void engine_change_queue_gone(struct broker *b, const struct queue *q);
uint64_t engine_changes_turn(struct broker *b, uint64_t now);  // Returns when it wants to run again.

// engine_record.c
// The engine that a queue with these properties is to run on. One that is not durable has its type's default.
enum queue_engine engine_wanted(enum queue_type type, bool is_durable, const struct queue_settings *settings);
// Returns false if the record names an engine that this version does not know or that does not fit the type.
MUST_USE bool engine_record_read(const Warren__QueueRecord *r, enum queue_type type,
                                 struct engine_state *out);
enum queue_engine engine_record_default(const Warren__QueueRecord *r);  // As in queue_defaults.h.
// `to` borrows nothing from `state`.
void engine_record_fill(const struct engine_state *state, Warren__QueueEngine *to);
struct engine_state engine_state_of(const struct queue *q);
// The queue's record with another state, on condition that it has not changed. The caller frees the command.
void engine_record_command(const struct queue *q, const struct engine_state *state, struct meta_command *m);
