// SPDX-License-Identifier: Apache-2.0
// Copies scanned messages into other queues of a vhost, and tells which of the copies are confirmed.
//
// A message keeps its exchange and routing key, so each target has an appender. A target with a limit or an
// expiry is asked for its counts before the first copy and after each batch, and gets only what it has room
// for (room.h). Thread: one worker.
#pragma once
#include "node/broker/queues.h"
#include "node/message/replay.h"
#include "node/mgmt/messages/room.h"
#include "node/queue/queue_scan.h"
#include <jansson.h>

struct mover_config {
    struct queue_service *queues;
    struct broker *broker;
    const char *vhost;
    uint64_t source_group;
    bool removes;         // It is a move, or the plan of one.
    const char *target;   // NULL: each message goes to the queue in which it died last.
    bool trusts_headers;  // Without a death that the broker recorded, the x-death header names that queue.
    // Unless it is NULL, such a header counts only if this stored user may publish to the exchange and with
    // the key that it names. The empty name may use only the default exchange.
    const char *header_user;
    struct replay replay;  // It names the source. With mover_replay, that is what a `target` of NULL means.
    bool accepts_loss;     // A copy is sent even if its target drops messages for it.
    bool is_plan;          // Nothing is sent. The copies are only counted, also those that find no room.
    json_t *planned;       // What mover_report has given under that name in the step before, or NULL.
    void (*idle)(
        void *ctx);  // Every copy has its outcome, and the counts have come. It must not call the mover.
    void *ctx;
};

struct mover;
struct mover *mover_create(const struct mover_config *config);
void mover_destroy(struct mover *m);

enum mover_outcome {
    MOVER_TAKEN,
    MOVER_SKIPPED,  // It cannot be copied. mover_skip_reason has the first such reason.
    MOVER_HELD,     // Its target has no room, or has not told its counts yet. The batch must end before it.
};
enum mover_outcome mover_send(struct mover *m, const struct queue_scanned *message);
// The same for a marked copy of a message that stays where it is. A missing target is a failure.
enum mover_outcome mover_replay(struct mover *m, const struct queue_scanned *message);
bool mover_is_idle(const struct mover *m);
bool mover_has_room(const struct mover *m);  // Once it is idle: the message that was held would now be taken.
bool mover_has_lost(const struct mover *m);  // A target has dropped messages, and that was not accepted.
uint64_t mover_taken_bytes(const struct mover *m);
// Adds to a step's result what the targets have dropped or would drop, and why a message finds no room.
void mover_report(const struct mover *m, json_t *result);
// Appends the ids (uint64_t) of the messages that were confirmed since the last call, in any order.
void mover_take_confirmed(struct mover *m, struct buf *ids);
const char *mover_skip_reason(const struct mover *m);  // Empty if there is none.
// Why a copy was not confirmed, or is not yet; empty if all were.
const char *mover_failure(struct mover *m);

struct room mover_room_of(const struct broker_queue *q);
