// SPDX-License-Identifier: Apache-2.0
// The lower level of publisher.h, for a protocol that also consumes, or that routes and sends separately.
//
// A publisher has one queue session with each queue that it uses. A channel consumes over the same session,
// so that the queue sees its publishes, gets and purges in order. To do so it extends struct publisher_queue
// and supplies the session's callbacks. A publisher with wide routes or many queues publishes through
// sessions that the worker's publishers share instead (publisher_shared.h). Its owner then keeps that order
// with publisher_is_behind and publisher_sync_shared.
//
// Thread: the worker's.
#pragma once
#include "node/base/deque.h"
#include "node/broker/routing/route.h"
#include "node/session/publisher.h"

struct block;
struct shared_route;

// With this many queue sessions a publisher closes the idle ones before it opens another.
enum { PUBLISHER_QUEUES_MAX = 1024 };

// Lives until its publisher drops it or, once it has ended, until nothing holds it.
struct publisher_queue {
    struct list link;           // publisher.queues
    struct list dying_link;     // session_service.dying
    struct list awaiting_link;  // session_service.awaiting
    struct session_service *service;
    struct publisher *publisher;    // NULL once the publisher has dropped the queue.
    struct queue_session *session;  // NULL once it is closed.
    uint64_t group;
    enum queue_type type;
    struct span name;          // Owned.
    struct deque numbers;      // uint64_t: the confirm number of each publish without an outcome; 0 for none.
    struct deque paid_copies;  // Those of them that a rate has been charged for (publisher_refund.c).
    uint32_t holds;            // The owner's references, such as consumers and unacknowledged deliveries.
    uint64_t settled, published;  // Sequence numbers of the session: with an outcome, and handed in.
    uint64_t unproven;            // That of the last publish whose route was not proven current.
    bool is_ended;                // The session was ended by the queue's side.
    bool is_deleted;              // It ended because the queue was deleted.
    bool is_full;
    bool is_replicated, is_exclusive;
    // publisher_cut.c: it has made no progress for long, when it last did (0: just now), and its next check.
    bool is_stuck;
    uint64_t progress_at, check_at;
    bool was_used;  // It has had a publish since this was last cleared.
};

struct publisher_extension {
    size_t queue_bytes;  // The size of a struct that begins with a publisher_queue. The rest starts zeroed.
    // Their ctx is that struct. `settled` and `writable` are the functions below; `ended` calls the one
    // below.
    const struct queue_callbacks *callbacks;
};
// Must be called before the first queue is opened. `extension` is borrowed for the publisher's life.
void publisher_extend(struct publisher *p, const struct publisher_extension *extension);
void publisher_queue_settled(void *ctx, struct queue_session *s, uint64_t through, const uint64_t *rejected,
                             uint32_t rejected_count);
void publisher_queue_writable(void *ctx, struct queue_session *s);
// Returns false if the outcome of some publishes is unknown. They are reported as rejected.
bool publisher_queue_ended(struct publisher_queue *pq, bool is_deleted);

// The ctx of the publisher's configuration; NULL once the publisher has dropped the queue.
void *publisher_queue_owner(const struct publisher_queue *pq);
// Whether commands can be handed to its session.
static inline bool publisher_queue_is_open(const struct publisher_queue *pq)
{
    return pq->session && !pq->is_ended;
}
// Whether a message that was routed to it earlier can neither be sent to it nor count as having reached it.
// That is so if its session has ended without a deletion, or if another queue has or may have its name.
bool publisher_queue_is_lost(const struct publisher_queue *pq, struct broker_vhost *v, bool is_unproven);
// Opens a session if there is none. The result stays valid until the next publisher_route or publisher_trim,
// or for as long as `holds` is above zero.
struct publisher_queue *publisher_queue_open(struct publisher *p, const struct broker_queue *q);
// Returns NULL if there is no open session with that queue.
struct publisher_queue *publisher_queue_find(struct publisher *p, uint64_t group);
// Gives up `count` holds, which may free `pq`.
void publisher_queue_release(struct publisher_queue *pq, uint32_t count);
void publisher_queue_each(struct publisher *p, void (*each)(void *ctx, struct publisher_queue *pq),
                          void *ctx);
// Closes the sessions that have nothing outstanding, if there are many. A publisher without an extension
// also does so once after it has switched to the shared sessions.
void publisher_trim(struct publisher *p);

// Makes all later routes lead over the shared sessions, where copies are made only as memory allows.
void publisher_share(struct publisher *p);
// Whether a message still waits to be handed to some of its queues.
bool publisher_is_behind(const struct publisher *p);
// Copies the messages that were being gathered. If some remain, the publisher is full afterwards. Call it
// before any request that must not overtake them.
void publisher_send_gathered(struct publisher *p);
bool publisher_has_shared_publishes(const struct publisher *p);  // Without an outcome, for any queue.
// As queue_session_sync, for what the publisher has handed to the shared session with that queue.
bool publisher_sync_shared(struct publisher *p, uint64_t group, struct queue_wait *w);
bool publisher_shared_is_led(struct publisher *p, uint64_t group);

// Waits for the queues of a publisher that has been closed.
struct publisher_closing;
// Destroys the publisher and calls `done` once its queues have applied all that they were handed, the return
// of unsettled deliveries included. Returns NULL, and calls nothing, if there is nothing to wait for. A queue
// without a leader is waited for only if it has acknowledgements, or publishes that no confirm would
// account for.
struct publisher_closing *publisher_close(struct publisher *p, void (*done)(void *ctx), void *ctx);
// Whether such publishes are still waiting.
bool publisher_closing_has_publishes(const struct publisher_closing *c);
// Whether acknowledgements are still waiting, or may have been lost.
bool publisher_closing_has_settles(const struct publisher_closing *c);
// Must be called once, in `done` or to stop waiting. What is outstanding is still sent.
void publisher_closing_free(struct publisher_closing *c);

// Messages published from now on are numbered and reported to `confirmed`.
void publisher_confirm(struct publisher *p,
                       void (*confirmed)(void *ctx, uint64_t number, bool is_multiple, bool is_rejected));

// Valid until the next publisher_route or publisher_trim.
struct publisher_route {
    struct publisher_queue *const *queues;
    struct shared_route
        *shared;  // Set if the queues are those of shared sessions, and there is at least one.
    uint32_t count;
    uint32_t replies;   // Routing keys that are addresses of direct reply-to.
    uint32_t delaying;  // The last so many queues honour the header x-delay.
    int64_t delay_ms;   // What this message asks of them; 0: no delay.
    // Whether it goes to the subscribers of the relay (relay.h), and whether they get it after `delay_ms`.
    enum broker_passage relay;
    bool has_only_subscribers;  // One of them wants it, and it has no other destination.
    // The node could not prove its topology current, so these queues may have been replaced before the
    // message was sent. If one turns out to be deleted, the message is rejected.
    bool is_unproven;
    bool
        is_rejected;  // It has no destination here, but the node may lack the binding that would give it one.
};
// 0 means that the message is unroutable. Subscribers without a queue count only if there is nothing else.
static inline uint32_t publisher_route_destinations(const struct publisher_route *route)
{
    return route->count + route->replies + route->has_only_subscribers;
}
static inline bool publisher_route_is_routed(const struct publisher_route *route)
{
    return publisher_route_destinations(route) > 0;
}
// A hold keeps a shared route and its queues valid. NULL may be released.
struct shared_route *shared_route_hold(struct shared_route *r);
void shared_route_release(struct shared_route *r);
struct publisher_queue *const *shared_route_queues(const struct shared_route *r);
// See publisher_queue_is_lost.
bool shared_route_has_lost_queue(const struct shared_route *r, struct broker_vhost *v, bool is_unproven);
// Checks only that the user may publish to the exchange.
MUST_USE enum publish_status publisher_check(struct publisher *p, struct span exchange,
                                             struct session_error *error);
MUST_USE enum publish_status publisher_route(struct publisher *p, const struct publication *m,
                                             struct publisher_route *route, struct session_error *error);
// The same if the worker has seen a commit of the metadata store that began after the message had arrived.
// That proves its bindings current, whatever the gate says.
MUST_USE enum publish_status publisher_route_after_commit(struct publisher *p, const struct publication *m,
                                                          struct publisher_route *route,
                                                          struct session_error *error);
// Returns the message's confirm number, or 0. All queues of the route must be open, unless it is shared. If
// the body is disposable the last queue may take its memory; `block` is then the block that it lies in, or
// NULL.
uint64_t publisher_send(struct publisher *p, const struct publisher_route *route, struct queue_publish *m,
                        struct block *block);
