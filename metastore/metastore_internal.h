// SPDX-License-Identifier: Apache-2.0
// What the files behind metastore.h share.
#pragma once
#include "metastore/change.h"
#include "metastore/lease.h"
#include "metastore/meta_fsm.h"
#include "metastore/metastore.h"
#include "node/base/gate.h"
#include "node/base/log.h"
#include "node/base/map.h"
#include "node/base/mem.h"
#include <stdlib.h>

enum { TIMEOUT_MAX_MS = 10000, MS = 1000000 };  // Decision 18.

enum request_kind { REQUEST_COMMAND, REQUEST_FENCE, REQUEST_PROOF, REQUEST_VISIBLE };

struct request {
    struct list link;  // metastore.ended, then worker.waiting.
    struct metastore *m;
    enum request_kind kind;
    uint32_t worker;
    uint32_t timeout_ms;
    meta_done_fn *done;
    void *ctx;
    bool wants_lease;  // Of a fence.
    struct meta_result result;
    struct gate_wait at_gate;  // Of metastore_catch_up.
    // Worker 0.
    struct buf bytes;  // COMMAND: the encoded request.
    struct buf author;
    uint64_t counter;  // Key in metastore.requests.
    uint64_t deadline;
    uint64_t resend_at;
    uint64_t wait_index;  // Fence: passed at the leader; done when this is applied here. 0: not yet.
    struct list joined;   // Fence: others that began before it was asked for, and end with it. By their `link`.
    enum rc last_refusal;
};

// The index of a batch of changes, and when a worker began to hear of it.
struct change_mark {
    uint64_t index, at;
};

enum { CHANGE_MARKS = 4096 };

struct worker {
    struct meta_subscriber subscribers[META_SUBSCRIBERS_MAX];
    uint32_t subscribers_count;
    bool is_loaded;
    uint64_t seen, numbers;
    uint32_t level;
    struct list waiting;     // Answered requests whose index is not seen yet.
    struct list deliveries;  // What is told to the subscriber, oldest first.
    // current.c
    struct metastore *m;
    uint32_t number;
    _Atomic uint64_t shared_seen;  // `seen`, for the other workers. It is sequentially consistent.
    bool is_whole;                 // It is loaded, and not in the middle of a reset.
    bool knows_leases;             // The cluster has standing leases.
    struct change_mark changed;    // The last batch that has changed anything here.
    struct change_mark loaded;     // The last whole tree, which does not say what has been deleted.
    struct gate gate;
    uint64_t late_barrier, late_index;  // A barrier of the gate that has timed out, and passes at this index unless that is 0.
    struct change_mark marks[CHANGE_MARKS];  // By the hashes of the paths that have changed.
};

// A frame's raw bytes, kept until the net has surely taken them.
struct sent {
    struct list link;
    uint64_t turn;
    struct buf bytes;
};

struct inline_exec {
    struct exec exec;
    struct list done;
};

struct metastore {
    struct metastore_config config;
    char *dir;  // config.dir.
    struct meta_fsm fsm;
    struct inline_exec inline_exec;
    struct worker *workers;  // Each entry is its worker's.
    _Atomic bool shared_is_damaged;
    _Atomic uint64_t shared_commit;  // Highest commit index known; relaxed, it only delays.
    uint64_t session;
    // lease_legacy.c. Worker 0 writes the first two, and all three are sequentially consistent.
    _Atomic uint64_t shared_legacy_until;  // Monotonic time.
    _Atomic uint64_t shared_log_end;      // The last index in this node's log.
    _Atomic bool shared_is_renewing;
    // Worker 0 writes these too, and they are sequentially consistent.
    _Atomic bool shared_is_alone;     // This node is the only member, and has applied what it had before its start.
    _Atomic uint64_t shared_applied;  // It is raised before any worker is told of the change.
    _Atomic bool shared_sees_majority;
    _Atomic uint64_t shared_lease_until;  // The monotonic time at which the standing lease ends.
    _Atomic uint64_t shared_visible;      // See lease.h.
    _Atomic uint64_t shared_answered;     // Any worker raises it before it answers from that index.

    // Worker 0.
    struct host *host;
    struct group *group;
    struct host_watcher watcher;
    struct map requests;  // Counter -> struct request.
    uint64_t counter;
    struct request *fence;  // One of them that is asked for at the end of this turn: others may join it. NULL: none.
    uint64_t due;       // Earliest deadline or resend of them.
    struct list ended;  // Requests with a result, not told yet: never from inside a walk of the table.
    struct list sent;
    uint64_t turn;
    bool is_kicked;     // Leader or links changed: try everything again.
    bool is_loaded;     // Workers have been told a tree, or it is under way.
    uint64_t proof_at;  // When to try to prove the store (UINT64_MAX: under way or done).
    uint64_t proof_log_at;
    uint64_t applied, clock_ms, nodes, bytes;  // As of the newest job done.
    uint64_t uncommitted_since;                // 0: nothing is uncommitted.
    uint64_t applied_at;                       // When a job last left something uncommitted.
    bool is_leader;
    uint64_t term;
    uint32_t leader_node;
    uint64_t stamp_base_ms, stamp_base_ns;
    struct lease_holder holder;
    struct lease_leader leader;
};

static inline uint64_t metastore_now(const struct metastore *m)
{
    return clock_mono_ns(m->config.clock);
}

// requests.c, worker 0.
void request_start(void *arg);
struct request *request_create(struct metastore *m, uint32_t worker, enum request_kind kind,
                               uint32_t timeout_ms, meta_done_fn *done, void *ctx);
void request_free(struct request *r);
void requests_turn(struct metastore *m, uint64_t at);  // Deadlines and resends.
void requests_applied(struct metastore *m,
                      const struct buf *results);  // A job's results, and m->applied has risen.
void requests_answer(struct metastore *m);         // Tells what has ended.
void requests_note_origins(struct metastore *m, const struct buf *results, struct buf *origins);
void requests_on_frame(void *ctx, uint32_t node, enum net_lane lane, const struct frame *f);
void requests_stamps_begin(struct metastore *m);     // It leads now.
bool requests_have_majority(const struct metastore *m, const struct config *members);
// Sends a small frame that may be lost.
void requests_send(struct metastore *m, uint32_t node, enum frame_type type, const ProtobufCMessage *envelope);
// requests.c, on the request's worker.
void request_hand_over(struct metastore *m, struct request *r);
void request_answer(void *arg);
void metastore_wake(struct metastore *m);  // Any worker. Gives worker 0 another turn.

// current.c. The first two run on worker 0, and those for feeds on the worker that is told.
void current_log_ends(void *ctx, uint64_t last);
void current_note_status(struct metastore *m, const struct consensus_status *status);
void current_init(struct metastore *m, uint32_t worker);
void current_feed_begins(struct worker *w, const struct feed *f);
void current_note_change(struct worker *w, const struct meta_path *p);
void current_feed_ends(struct worker *w);
uint64_t current_seen_by_all(const struct metastore *m);

// metastore.c, worker 0.
void metastore_proof_done(struct metastore *m, enum rc rc);
void metastore_post(struct metastore *m, uint32_t worker, void (*fn)(void *), void *arg);
