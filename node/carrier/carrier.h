// SPDX-License-Identifier: Apache-2.0
// The carrier takes packets of any size from a service on this worker to the same service on another node.
// Queue sessions, streams and the courier each have one. It queues packets while the lane is full, splits and
// reassembles them, and writes and reads their envelopes (proto/cluster_carrier.proto).
//
// There are two ways to send. Packets given to carrier_send arrive whole and in order, so a large one delays
// those behind it. The packets of a run arrive as one sequence of bytes. Runs take turns with each other and
// with ordinary packets, and at most CARRIER_RUN_WINDOW_BYTES of them are unacknowledged.
//
// Management requests use only the sending half (carrier_service.put_envelope). They share their lane with
// heartbeats, so the receiver asks for each further part of a run instead of acknowledging a window.
//
// Delivery is at most once. What is under way when a connection breaks is lost, and the service recovers.
//
// Owner thread: the worker's.
#pragma once
#include "consensus/host/net_room.h"
#include "node/base/budget.h"
#include "node/base/list.h"
#include "node/base/map.h"
#include "proto/cluster_carrier.pb-c.h"
#include "proto/parts.h"
#include "proto/pb_arena.h"

enum {
    CARRIER_RANGES_MAX = 256,  // Of one packet's payload.
    CARRIER_RUN_PART_BYTES = 128 << 10,
    CARRIER_RUN_WINDOW_BYTES = 512 << 10,
    // Runs that may be arriving from one worker. A sender starts a run only while little is left of its
    // others, so only a faulty one gets here.
    CARRIER_RUNS_MAX = 1024,
    CARRIER_FLOWS = 251,              // Flows whose numbers are equal modulo this count as one.
    CARRIER_PASSING_BYTES = 8 << 10,  // A larger packet passes no other.
};

struct carrier;

// A frame's type and envelope. `frame.stream` and `frame.courier` may point to the heads beside it.
struct carrier_envelope {
    enum frame_type type;
    bool needs_crc;  // False if the receiver verifies checksums within the payload.
    Cluster__CarrierFrame frame;
    Cluster__StreamHead stream;
    Cluster__CourierHead courier;
};

// The carrier's part of a service's packet. The service zeroes it and sets `bytes` and `expires_ns`.
struct carrier_packet {
    struct list link;
    size_t bytes, sent;   // Of the payload.
    uint64_t expires_ns;  // Until then it waits for a connection. 0: it is dropped if there is none.
    bool is_metered;      // The service may set it, to have the packet counted in carrier_link.metered_bytes.
    bool has_passed;      // It was put ahead of earlier packets.
    uint8_t flow;         // Unless it has, its index in carrier_link.flow_packets.
};

struct carrier_run {
    struct list link;     // carrier_link.runs or carrier_link.paused
    struct list packets;  // Never empty.
    uint64_t id, offset;
    uint64_t packets_before;  // It begins when so many ordinary packets have left, and so passes none.
    size_t part_bytes;        // CARRIER_RUN_PART_BYTES, unless the service changes it before the first flush.
};

// A whole packet from another node. Everything is borrowed for the call.
struct carrier_arrival {
    uint32_t node;
    enum frame_type type;
    const Cluster__CarrierFrame *envelope;
    struct span payload;
    // With `keeps_payloads`, the memory in which the payload lies behind `headroom` bytes. The receiver may
    // take it and leave the buffer empty.
    struct buf *memory;
};

// What distinguishes one service's packets. No callback may reset or destroy the carrier.
struct carrier_service {
    enum net_lane lane;
    enum frame_type type;
    uint32_t version;           // Of its payloads. Frames of another version are dropped.
    size_t part_bytes;          // Packets above this or the lane's burst are split. SIZE_MAX: none is.
    size_t arriving_bytes_max;  // Of a packet, or of what a run holds unconsumed.
    size_t lane_bytes_max;      // Only with `put_envelope`: runs wait while the lane holds more.
    bool keeps_payloads;
    uint32_t headroom;
    bool has_two_turns;  // carrier_recycle may be called twice before the net is flushed.

    // Adds the packet's head to the envelope, fills `ranges` with its payload and returns their number.
    int (*describe)(const struct carrier_packet *p, struct carrier_envelope *e, struct iovec *ranges);
    // The packet was sent or dropped, and the net no longer reads it.
    void (*release)(struct carrier *c, struct carrier_packet *p);
    // Returns false if the packet is malformed.
    bool (*receive)(struct carrier *c, const struct carrier_arrival *a);
    // Only for a service that has an envelope of its own and receives its frames itself. Appends the envelope
    // of the part that starts at `p->sent`. Each run of such a service pauses after every part until
    // carrier_run_resume, and only its runs wait for `lane_bytes_max`.
    void (*put_envelope)(const struct carrier_packet *p, struct buf *out);

    // The rest is only for a service that uses runs.
    void (*run_ended)(struct carrier_run *r);  // It was sent or dropped, and may be freed.
    // A run has grown. Consumes what it can, and returns false if the bytes are malformed.
    bool (*receive_run)(struct carrier *c, struct assembly *bytes);
    // Finds the carrier of another worker (NULL if it has none), and runs fn(arg) there.
    struct carrier *(*peer)(struct carrier *c, uint32_t worker);
    void (*post)(struct carrier *c, uint32_t worker, void (*fn)(void *arg), void *arg);
};

// What is arriving from one worker of another node.
struct carrier_inflow {
    struct assembly packet;
    struct list runs;
    uint32_t runs_count;
    bool owes_answer;
    uint64_t connection, taken;  // The newest part of a run: the top half of its `run`, and its `sent`.
    uint64_t charged;            // The bytes held in `packet` and `runs`.
};

// The traffic with one other node. Services may read it.
struct carrier_link {
    struct carrier *carrier;
    struct list in_carrier;
    uint32_t node;
    struct list packets, runs;
    struct list paused;              // Runs that wait for carrier_run_resume.
    size_t packet_bytes, run_bytes;  // Not sent yet.
    size_t metered_bytes;
    uint64_t packets_queued, packets_left;        // Counts of the ordinary ones.
    struct net_sender packet_sender, run_sender;  // So that neither kind keeps the other from the lane.
    uint32_t
        flow_packets[CARRIER_FLOWS + 1];  // Those that wait in order. Index 0 is for those without a flow.
    size_t passed_bytes;                  // Put ahead since a part of those last left.
    bool is_blocked;                      // The lane had no room for a packet at the last flush.
    bool has_sent_parts;                  // The node may hold the beginning of a packet or run.
    bool owes_notice;                     // It has not been told yet that their rest will not come.
    uint64_t reported_ns;  // The service may note here when it last told others that the link moves.
    uint64_t next_run;
    uint64_t run_sent, run_taken;  // Bytes of runs on this connection, and how many are acknowledged.
    uint64_t stuck_since_ns;       // Since then runs have waited for an acknowledgement; or 0.
    uint8_t stuck_times;           // How often carrier_stuck has named it since the last acknowledgement.
    struct carrier_inflow inflows[FRAME_WORKERS_MAX];
};

struct carrier {
    const struct carrier_service *service;
    struct net *net;
    struct budget *budget;  // What is arriving is charged to its BUDGET_PARTIAL.
    uint32_t worker;
    struct map links;               // By node id.
    struct list all_links;          // The same, oldest first. Every turn walks them.
    struct list sent, sent_before;  // Packets that the net may still read.
    bool owes_answers;              // An inflow does.
    struct pb_arena arena;
    struct buf scratch;
    uint64_t bad_frames;  // Frames that were malformed, out of place or beyond a bound.
};

void carrier_init(struct carrier *c, const struct carrier_service *service, struct net *net,
                  struct budget *budget, uint32_t worker);
void carrier_deinit(struct carrier *c);                               // Releases all packets.
struct carrier_link *carrier_link(struct carrier *c, uint32_t node);  // Creates it on first use.
// Returns NULL if there has been no traffic with the node.
struct carrier_link *carrier_find_link(const struct carrier *c, uint32_t node);
// Iterates over the links, from `after` = NULL until it returns NULL.
static inline struct carrier_link *carrier_next_link(const struct carrier *c,
                                                     const struct carrier_link *after)
{
    struct list *next = after == NULL ? c->all_links.next : after->in_carrier.next;
    return next == &c->all_links ? NULL : list_entry(next, struct carrier_link, in_carrier);
}

// ---- sending ----

// These take the packet until it is released. Nothing leaves before a flush.
void carrier_send(struct carrier_link *link, struct carrier_packet *p);
// The packet keeps its order only within its flow. If it is small and the lane is full, it passes the others.
void carrier_send_in_flow(struct carrier_link *link, struct carrier_packet *p, uint64_t flow);
void carrier_send_ahead(struct carrier_link *link, struct carrier_packet *p);  // A rare one without payload.
void carrier_run_start(struct carrier_link *link, struct carrier_run *r, struct carrier_packet *first);
void carrier_run_add(struct carrier_link *link, struct carrier_run *r, struct carrier_packet *p);
// The service has appended `bytes` to a packet of a run, of which nothing has been sent.
void carrier_run_grow(struct carrier_link *link, struct carrier_packet *p, size_t bytes);
// The receiver has asked for the next part of a run (carrier_service.put_envelope).
void carrier_run_resume(struct carrier_link *link, struct carrier_run *r);
// Drops a packet that is not sent completely. `r` is its run, which must have no other packet, or NULL.
void carrier_cancel(struct carrier_link *link, struct carrier_run *r, struct carrier_packet *p);

// Hands the net what it has room for. `now_ns` is only compared with the packets' `expires_ns`.
void carrier_flush_link(struct carrier_link *link, uint64_t now_ns);
void carrier_flush(struct carrier *c, uint64_t now_ns);  // All links, and the acknowledgements of runs.
// Call it at the start of each turn. It releases the packets that the net has written or copied by now.
void carrier_recycle(struct carrier *c);
bool carrier_has_unsent(const struct carrier *c);
// Our connection to the node is a new one. Packets that have not expired are sent from their start, and
// everything else that waited for the old connection is dropped, also by the receiver.
void carrier_reset(struct carrier *c, uint32_t node, uint64_t now_ns);
// Returns a node that has acknowledged nothing for `timeout_ns` while runs wait for that, or 0. The caller
// resets it. Each such reset in a row doubles the time, up to `doublings` times, or else a slow line would
// carry the beginning of the same run for ever. Call it in each turn.
uint32_t carrier_stuck(struct carrier *c, uint64_t now_ns, uint64_t timeout_ns, uint8_t doublings);

// ---- receiving ----

// Accepts any bytes. A frame that cannot be used is counted in `bad_frames`.
void carrier_receive(struct carrier *c, uint32_t node, const struct frame *f);
// The node's process has ended. Frees what had begun to arrive from it.
void carrier_node_gone(struct carrier *c, uint32_t node);
// Whether a run has grown since the last such question, among those whose unconsumed bytes `matches` accepts.
bool carrier_run_has_grown(struct carrier *c, bool (*matches)(const void *ctx, struct span bytes),
                           const void *ctx);
