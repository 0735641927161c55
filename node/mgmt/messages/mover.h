// SPDX-License-Identifier: Apache-2.0
// Copies scanned messages into other queues of a vhost, and tells which of the copies are confirmed.
//
// A message keeps its exchange and routing key, so each target has an appender. Thread: one worker.
#pragma once
#include "node/broker/queues.h"
#include "node/message/replay.h"
#include "node/queue/queue_scan.h"

struct mover_config {
    struct queue_service *queues;
    struct broker *broker;
    const char *vhost;
    uint64_t source_group;
    const char *target;   // NULL: each message goes to the queue in which it died last.
    bool trusts_headers;  // Without a death that the broker recorded, the x-death header names that queue.
    // Unless it is NULL, such a header counts only if this stored user may publish to the exchange and with
    // the key that it names. The empty name may use only the default exchange.
    const char *header_user;
    struct replay replay;     // For mover_replay, with which a `target` of NULL is the source.
    void (*idle)(void *ctx);  // Every copy has its outcome. It must not call the mover.
    void *ctx;
};

struct mover;
struct mover *mover_create(const struct mover_config *config);
void mover_destroy(struct mover *m);
// Returns false if the message has no usable target; mover_skip_reason then has the first such reason.
bool mover_send(struct mover *m, const struct queue_scanned *message);
// The same for a marked copy of a message that stays where it is. A missing target is a failure.
bool mover_replay(struct mover *m, const struct queue_scanned *message);
bool mover_is_idle(const struct mover *m);
// Appends the ids (uint64_t) of the messages that were confirmed since the last call, in any order.
void mover_take_confirmed(struct mover *m, struct buf *ids);
const char *mover_skip_reason(const struct mover *m);  // Empty if there is none.
// Why a copy was not confirmed, or is not yet; empty if all were.
const char *mover_failure(struct mover *m);
