// SPDX-License-Identifier: Apache-2.0
// Two queues with one consumer, between which a change of the bindings can move a publisher's messages.
//
// What this worker routes to one of them after a change is not sent until the other has stored what was
// routed there before. It then carries the other's position as queue_message.follows (queue_position.h). So
// the consumer can restore the order without hearing from this worker. A message follows only messages that
// were stored before it, so the first ones of the two queues never wait for each other.
//
// Thread: the worker's.
#pragma once
#include "node/queue/queue.h"

struct queue_pair_member {
    const struct queue_target *target;
    bool was_routed_to;  // By this worker, at any time.
};

// A binding of either queue has changed. `version` is the first queue_publish.route_version that includes the
// change. They are a pair until one is deleted.
void queue_pair_rebound(struct queue_service *q, const struct queue_pair_member members[2], uint64_t version);

// ---- for node/queue ----

// Returns `p`, or a copy in `storage` that has `follows`. Its pending command must get
// queue_service.pair_barriers as `aux`, and no checksum if it has `follows`.
const struct queue_publish *queue_pair_admit(const struct queue_session *s, const struct queue_publish *p,
                                             struct queue_publish *storage);
// Whether the session's next publish has to wait for the other queue. The session gets a turn afterwards.
bool queue_pair_holds(const struct queue_session *s);
uint64_t queue_pair_other(const struct queue_service *q, uint64_t group);  // It must be in a pair.
// These three accept any queue.
void queue_pair_note_progress(struct queue_service *q, uint64_t group);  // It has fewer pending publishes.
void queue_pair_note_members(struct queue_service *q, const struct queue_target *t);
void queue_pair_end(struct queue_service *q, uint64_t group);
void queue_pairs_turn(struct queue_service *q);
void queue_pairs_deinit(struct queue_service *q);  // Before the sessions and questions end.
