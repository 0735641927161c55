// SPDX-License-Identifier: Apache-2.0
// Answers that wake nobody (docs/internals/queue-sessions.md, "Answers between workers").
//
// A leader on another worker tells a session which of its commands are applied. That news wakes the session's
// worker only if something there waits for such news. Otherwise the worker reads it in its next turn.
//
// Thread: the worker's.
#pragma once
#include <stdatomic.h>
#include <stdint.h>

struct queue_service;
struct queue_session;

// As the service's `post`, but the worker is woken only if `*shared_wakes` is true after the job was queued.
typedef void queue_post_quietly_fn(void *ctx, uint32_t worker, void (*fn)(void *arg), void *arg,
                                   const _Atomic bool *shared_wakes);
// Without this call, every answer wakes its worker.
void queue_service_allow_quiet(struct queue_service *q, queue_post_quietly_fn *post);
// Nothing waits for the outcome of the session's last publish. A sync, a close and a question still get it at
// once.
void queue_session_note_unawaited(struct queue_session *s);
