// SPDX-License-Identifier: Apache-2.0
// The byte credit of deliveries (docs/internals/delivery-flow-control.md). Only for node/queue.
//
// A worker that receives deliveries tells each worker that sends them how much memory it has. The sender
// derives its credit from that, spends it before it reads or sends a message, and gets it back when the
// receiver has read the bytes. A message that is large for that memory is offered first.
//
// Thread: the service's worker.
#pragma once
#include "node/base/budget.h"
#include "node/base/map.h"
#include "node/base/minmax.h"
#include "node/queue/wire/queue_wire.h"

struct queue_client_consumer;
struct queue_lane;
struct queue_server;
struct queue_server_consumer;
struct queue_service;
struct queue_session;

enum {
    QUEUE_WINDOW_MIN = 128 << 10,
    QUEUE_WINDOW_MAX = 2 << 20,
    QUEUE_GRANT_BYTES = 32 << 10,  // A receiver gives credit back once it has read so much from one sender.
    // A session with no more than this to deliver counts as quiet, and does not wait for the backlogs of
    // others.
    QUEUE_QUIET_BYTES = 64 << 10,
    QUEUE_FIRST_FREE_BYTES = 2 << 20,  // Until its first grant, a receiver is taken to have the least memory.
};
static_assert(QUEUE_GRANT_BYTES < QUEUE_WINDOW_MIN, "a sender that has used its credit gets a grant");

// The credit that follows from a receiver's free memory.
static inline uint64_t queue_window_for(uint64_t free_bytes)
{
    return max_u64(QUEUE_WINDOW_MIN, min_u64(free_bytes / 4, QUEUE_WINDOW_MAX));
}

// ---- the leader's side: leader/queue_turns.c ----

// A worker to which this one delivers. It may be this one.
struct queue_receiver {
    struct queue_lane *lane;       // NULL for this worker, where only reads from disk use credit.
    struct list awaited;           // In queue_grants.awaited while a line may have waiters.
    uint64_t free_bytes;           // As of its last grant.
    uint64_t used[QUEUE_CREDITS];  // By turns that wait, and by deliveries that it has not read.
    struct budget_line lines[QUEUE_CREDITS];
    enum queue_credit next_line;  // The lines take turns too.
    // It was resumed and had to wait, so it gets its turn even if it is paused again by then. May be NULL.
    struct queue_server_consumer *resumed;
};

// What one consumer may send before the others have had theirs.
struct queue_turn {
    struct budget_waiter waiter, lane_wait;  // It waits for the credit, and then with that for the lane.
    enum { TURN_NONE, TURN_SENDING, TURN_WAITING } state;
    enum queue_credit credit;
    uint64_t left;     // Bytes. While it is TURN_WAITING, they count as used.
    uint64_t offered;  // The number of the delivery that was offered, or 0.
    bool is_accepted;
    bool has_lane;  // The lane has admitted this turn.
};

// Whether the consumer may now read and send this delivery. If not, it is pumped again when that changes.
bool queue_turn_allows(struct queue_server_consumer *c, uint64_t number, uint64_t bytes, bool is_on_disk);
void queue_turn_sent(struct queue_server_consumer *c, uint64_t bytes);
// Keeps so much of the turn's credit, at most, while it waits for the lane or the disk.
void queue_turn_wait(struct queue_server_consumer *c, uint64_t bytes);
void queue_turn_end(struct queue_server_consumer *c);
// Offers the next delivery if it needs that, or withdraws an offer. `number` is 0 if there is none.
void queue_turn_offer(struct queue_server_consumer *c, uint64_t number, uint64_t bytes);
void queue_turn_forget(struct queue_server_consumer *c);  // Before the consumer is freed.

void queue_turns_attach(struct queue_server *v);  // Each attach begins with nothing under way.
// About how many bytes the session's consumers have been assigned and not sent.
uint64_t queue_turns_backlog(const struct queue_server *v);
void queue_turns_detach(struct queue_server *v);
void queue_turns_spend(struct queue_server *v, enum queue_credit credit, uint64_t bytes);
bool queue_turns_item(struct queue_server *v, const struct queue_item *item);  // False if it is malformed.
void queue_turns_serve(struct queue_service *q);
bool queue_turns_are_due(const struct queue_service *q);

// ---- the session's side: client/queue_inbox.c ----

// Another node, or another worker of this one, from which deliveries come.
struct queue_sender {
    struct list due;            // In queue_grants.due while it may need a turn.
    struct list sessions;       // Those that have read deliveries since their last grant,
    uint64_t read_bytes;        // and how much in all.
    uint64_t accepted_bytes;    // Of offers whose message has not arrived.
    struct budget_line offers;  // Those that wait for that to fall.
};

struct queue_session_inbox {
    struct queue_session *session;
    struct queue_sender *sender;  // NULL until this attach has needed it.
    struct list in_sender;
    struct list resumed;    // In queue_grants.resumed.
    struct list consumers;  // Those with deliveries or an offer that wait for the end of a pause.
    struct list deferring;  // In queue_grants.deferring.
    uint64_t kept_bytes;    // Of the deliveries that have had to wait since its leader was last resumed.
    uint64_t read_bytes[QUEUE_CREDITS];  // Since its last grant.
    uint64_t served;                     // The worker's count of deliveries at its latest one.
};

struct queue_consumer_inbox {
    struct queue_session *session;
    struct list in_session;
    struct list deliveries;  // They were on their way when the owner paused. Oldest first.
    struct budget_waiter waiter;
    // An offer first waits for its turn among those of its sender, and then for the owner.
    enum { OFFER_NONE, OFFER_IN_LINE, OFFER_DUE, OFFER_ACCEPTED } offer;
    uint64_t offer_number, offer_bytes;
};

void queue_inbox_init_consumer(struct queue_session *s, struct queue_client_consumer *c);
void queue_inbox_reset(struct queue_session *s);          // The attach has ended.
void queue_inbox_clear(struct queue_client_consumer *c);  // Drops the deliveries that wait.
void queue_inbox_close(struct queue_client_consumer *c);  // Also drops the offer.
void queue_inbox_close_all(struct queue_session *s);
void queue_inbox_resume(struct queue_session *s);  // The owner's pause has ended.
void queue_inbox_read(struct queue_session *s, enum queue_credit credit, uint64_t bytes);
// Whether deliveries wait for the end of the pause although the owner might take them.
bool queue_inbox_defers(const struct queue_session *s);
// Passes a delivery on, or keeps it until the owner takes it.
void queue_inbox_add(struct queue_client_consumer *c, uint64_t before, const struct queue_message *m);
// Replaces the consumer's offer. Returns whether it is accepted. Only a leader on another worker is told
// later.
bool queue_inbox_offer(struct queue_session *s, const struct queue_offer_wire *w);
void queue_inbox_turn(struct queue_service *q);

// ---- a worker ----

struct queue_grants {
    struct map receivers, senders;  // By node << 16 | worker.
    struct list awaited;            // Of struct queue_receiver.
    struct list due;                // Of struct queue_sender.
    struct list resumed;            // Of struct queue_session.
    struct list deferring;          // Sessions that may keep deliveries which their owners would take.
};

void queue_grants_init(struct queue_grants *g);
void queue_grants_deinit(struct queue_grants *g);
// Both are made on first use, and last as long as the service. `lane` is NULL for this worker.
struct queue_receiver *queue_grants_receiver(struct queue_grants *g, struct queue_session_id session,
                                             struct queue_lane *lane);
struct queue_sender *queue_grants_sender(struct queue_grants *g, const struct queue_lane *lane);
