// SPDX-License-Identifier: Apache-2.0
// Lanes: items out to other nodes and to other workers of this node, and in again.
//
// Per destination the items of a turn are gathered into batches of at most LIMIT_FRAME_BYTES, which the carrier
// takes to other nodes. An item above that becomes a run of its own (node/carrier/carrier.h); what the same session
// says later goes behind it in the same run, so its order is kept and others do not wait. A full lane keeps its
// batches; a closed one drops them (a reset follows).
//
// Connections are one-way, and only who sends is told of a new one. What is lost with the old one, and with those between
// that broke at once, nobody may ask for: a consumer that waits. So the first frame of each says that it is new.
// Thread: the worker's.
#pragma once
#include "node/carrier/carrier.h"
#include "node/queue/queue_quiet.h"
#include "node/queue/wire/queue_wire.h"

#define QUEUE_LANES_TRIM_NS 1000000000ull

struct queue_lanes {
    struct net *net;
    struct budget *budget;
    uint32_t node, worker;  // Own.
    void (*post)(void *ctx, uint32_t worker, void (*fn)(void *arg), void *arg);
    queue_post_quietly_fn *post_quietly;  // May be NULL.
    _Atomic bool shared_awaits_applied;   // For other workers' post_quietly. Sequentially consistent.
    void *post_ctx;
    struct queue_service *(*peer)(void *ctx, uint32_t worker);
    void (*receive)(struct queue_service *q, struct span items);  // On the worker of `q`.
    // The other node's connection to us is a new one: what it said before may be lost. On each worker; may be NULL.
    void (*renewed)(struct queue_service *q, uint32_t node);
    struct map by_key;      // node << 16 | worker (0 for other nodes) -> struct queue_lane.
    struct list used;       // The lanes in which an item was begun since the last flush.
    struct carrier carrier;
    struct list crowded;    // The lanes at which somebody waits, or has just waited.
    struct list free;       // Batches for reuse.
    uint32_t free_count;
    size_t free_bytes;
    uint64_t trim_at;
    struct queue_service *receiver;  // Set during queue_lanes_frame.
    uint32_t sender;  // The node from which that frame came; otherwise 0.
    struct span lent;       // The end of the item that is being received, if another worker lent it.
};

struct queue_lane {
    struct queue_lanes *lanes;
    struct list used;
    uint32_t node, worker;
    struct buf out;             // Items of the batch being filled.
    size_t posted_bytes;        // The size of the larger recent batches that went to another worker.
    bool has_urgent_item;       // One of the items for another worker is not an APPLIED.
    bool has_large_item;        // One of the items for another worker is large enough for a block.
    struct carrier_link *link;  // Always empty if the node is our own.
    uint64_t heard_at;          // When a session that uses it last got an item.
    // queue_lane_line.c
    struct list crowded;
    struct budget_line line, run_line;   // Who waits for the batches to leave, and who for the runs.
    uint64_t served_run_sent;            // link->run_sent when all of run_line last had its chance.
    const struct budget_waiter *served;  // The one that is being woken,
    struct budget_line *served_line;     // and where it has waited.
    size_t passed_bytes;
};

void queue_lanes_init(struct queue_lanes *l);  // After the caller filled the first fields.
void queue_lanes_deinit(struct queue_lanes *l);
struct queue_lane *queue_lane_to(struct queue_lanes *l, uint32_t node, uint32_t worker);
// May an item of about that many bytes be added? What waits in batches and in runs is bounded apart, so that what is
// small is not held up by the large items of others; only what would begin a run, or go behind its session's own, waits
// for the runs. It also waits while its session's own run has a burst left, because answers and acknowledgements
// travel behind that. A lane that takes nothing is asked again when it is writable, and from time to time.
bool queue_lane_takes(struct queue_lane *lane, size_t bytes, enum queue_item_type type, uint64_t group,
                      struct queue_session_id session);
size_t queue_lane_burst(const struct queue_lane *lane);  // What it carries in about 10 ms.
// An item: begin, append its body to lane->out, end.
size_t queue_lane_begin(struct queue_lane *lane, enum queue_item_type type, uint64_t group,
                        struct queue_session_id session, uint32_t attach);
void queue_lane_end(struct queue_lane *lane, size_t at);
// The same for an item that goes on with `tail`, which lies in `block`: shared until it was sent.
void queue_lane_end_shared(struct queue_lane *lane, size_t at, struct block *block, struct span tail);
// Passes an item of another node on to another worker.
void queue_lane_forward(struct queue_lane *lane, const struct queue_item *item);
// Something large from that side of the session which sends items of this type is still on its way into the net.
bool queue_lane_is_sending(struct queue_lane *lane, enum queue_item_type type, uint64_t group, struct queue_session_id session);
void queue_lanes_flush(struct queue_lanes *l);
// Frees the empty buffers, at most once in QUEUE_LANES_TRIM_NS. They would otherwise keep the size of the
// largest burst.
void queue_lanes_trim(struct queue_lanes *l, uint64_t now);
bool queue_lanes_have_work(const struct queue_lanes *l);  // Something has not been sent yet.
// A session frame from another node: calls receive() with whole items.
void queue_lanes_frame(struct queue_lanes *l, struct queue_service *q, uint32_t from_node, const struct frame *f);
// More of something large for the session's client side has come since this was asked last: what is said behind it, such
// as an answer, is still on its way.
bool queue_lanes_receives(struct queue_lanes *l, uint64_t group, struct queue_session_id session);
// Our connection to the node is a new one: what waited for the old one is dropped (its sessions attach again).
void queue_lanes_reset(struct queue_lanes *l, uint32_t node);

// queue_lane_line.c
// Whether the caller may add an item now. `has_room` is what queue_lane_takes says of it. If not, `w` waits in line.
// `wake` then adds items at once, for as long as this admits them.
bool queue_lane_admits(struct queue_lane *lane, bool has_room, struct budget_waiter *w, budget_wake_fn *wake);
// Whether a sender has so little outstanding that it may send all of it without waiting.
bool queue_lane_lets_pass(struct queue_lane *lane, uint64_t outstanding_bytes);
void queue_lanes_serve(struct queue_lanes *l);            // Wakes those that wait, while there is room.
bool queue_lanes_can_serve(const struct queue_lanes *l);  // Whether room has come since then.

// queue_lane_in.c, for the carrier.
bool queue_lanes_on_packet(struct carrier *c, const struct carrier_arrival *a);
bool queue_lanes_on_run(struct carrier *c, struct assembly *run);
