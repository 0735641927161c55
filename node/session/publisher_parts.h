// SPDX-License-Identifier: Apache-2.0
// A publisher as the files that implement it see it. Owner thread: the worker's.
#pragma once
#include "node/session/confirms.h"
#include "node/session/publisher_queue.h"
#include "node/session/service.h"

struct cached_route;  // publisher_route.c

struct publisher {
    struct list turn_link;    // session_service.dirty, or .destroyed
    struct list client_link;  // stops.publishers, if it belongs to a session.
    struct session_service *service;
    struct publisher_config config;  // Its strings lie behind this struct.
    const struct publisher_extension *extension;
    bool is_destroyed;
    bool is_unwatched;              // See publisher_set_unwatched.
    bool may_be_unwatched;          // That has been set at some time.
    bool is_cut_off;                // See publisher_is_cut_off.
    publisher_stuck_fn *stuck;      // See publisher_set_patient.
    bool has_published;             // Counted in METRIC_PUBLISHERS.
    struct history_vhost *history;  // Held once `has_published` is set.
    bool is_sharing;  // Its routes lead over the worker's sessions (publisher_shared.h). It never ends.
    bool has_own_leftovers;  // The sessions that it has published through before that are yet to be closed.
    struct shared_sender sender;
    struct rate_payment paid;  // See publisher_note_payment.
    uint32_t own_copies;       // Publishes without an outcome in its own sessions.
    // It counts as a flood until then, or 0. The time is renewed after so many further bytes.
    uint64_t flood_until, flood_bytes_left;

    struct confirms confirms;
    struct buf outcomes;  // struct confirm: taken from `confirms` and being reported.
    size_t outcomes_pos;  // Bytes reported.

    struct list queues;          // publisher_queue.link
    struct map queues_by_group;  // Those that have not ended.
    uint32_t trim_at;            // The number of queues at which idle ones are closed next.
    uint32_t full_count;         // Queues that are full, and one more while messages wait in `sender`.

    struct cached_route
        *routes;  // routes_cap of them and one for uncached results; NULL before the first use.
    uint32_t routes_cap;
    uint32_t last_route;         // The low bits of the last route's hash.
    uint64_t routes_generation;  // From 1; raised whenever a queue is dropped or ends.
};

// Makes sure that new outcomes are reported at the end of the turn.
void publisher_note_outcomes(struct publisher *p);
void publisher_routes_free(struct publisher *p);
// Sets route->delay_ms from the message's x-delay header. Returns false if the message must be refused.
MUST_USE bool publisher_find_delay(const struct publication *m, const struct session *session,
                                   struct publisher_route *route, struct session_error *error);
// Returns false if the message must be refused for its x-opt-delivery-time. Queue sessions apply a valid one.
MUST_USE bool publisher_check_delivery_time(const struct publication *m, const struct session *session,
                                            const struct publisher_route *route, struct session_error *error);
// Gives the message its delay, and the properties that consumers are to see, which lie in `properties`.
void publisher_mark_delayed(struct queue_publish *m, int64_t delay_ms, struct buf *properties);
// Records that `from` has handed a publish to the queue's session. `token` is its confirm number or 0; in a
// shared session it goes to shared_copy_settled.
void publisher_queue_published(const struct publisher *from, struct publisher_queue *pq, uint64_t session_seq,
                               uint64_t token);
void publisher_tell_refused(struct publisher *p, uint64_t number, const struct publisher_queue *by);
// Passes on the outcome of one publish. `token` is as above, but not 0.
void publisher_queue_answer(struct publisher_queue *pq, uint64_t token, bool is_rejected);
void publisher_queue_set_full(struct publisher_queue *pq, bool is_full);
// publisher_cut.c: notes that a queue of it is cut off. Returns false if its publishes wait all the same.
bool publisher_note_cut(struct publisher *p, const struct publisher_queue *pq);
// Returns true, and notes it in `from`, if a publish is to be rejected for that reason. `pq` may be NULL.
static inline bool publisher_queue_rejects(const struct publisher_queue *pq, struct publisher *from)
{
    return pq && pq->is_stuck && pq->service->cut_at != 0 && publisher_note_cut(from, pq);
}
// A reason for the publisher to be full has come or gone.
void publisher_count_full(struct publisher *p, bool is_full);
void publisher_queue_drop(struct publisher_queue *pq);
void publisher_queues_drop(struct publisher *p);
// Closes and frees what was put off.
void publisher_queues_turn(struct session_service *s);
extern const struct publisher_extension publisher_plain;

// publisher_refund.c
void publisher_refund(const struct publisher *p, const struct rate_payment *paid);
// Clears `paid`. Returns what is to be refunded if no queue of the route stores the message.
struct rate_payment publisher_take_payment(struct publisher *p, const struct publisher_route *route);
// Takes the payment of a message that has just been handed to the publisher's own sessions.
void publisher_track_payment(struct publisher *p, const struct publisher_route *route);
// The publishes up to that sequence number have an outcome.
void publisher_settle_payments(struct publisher_queue *pq, uint64_t through, bool is_rejected);
