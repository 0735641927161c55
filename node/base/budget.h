// SPDX-License-Identifier: Apache-2.0
// The memory that clients can make a worker hold, by kind (decision 25, docs/reference/limits.md).
//
// Each kind has a share of the node's memory watermark, and each worker an equal part of that share. The
// parts add up to a bound of the whole node, and no atomics or wake-ups between threads are needed.
//
// Nothing here refuses an allocation. A holder charges what it keeps, and stops taking more while it holds
// more than budget_window. That window is what is still free, so n greedy holders get 1/(n + 1) of the target
// each and leave as much for a newcomer. A holder that has nothing may always take one more item.
//
// Owner thread: the worker's.
#pragma once
#include "node/base/buf.h"

enum budget_kind {
    BUDGET_PUBLISHES,     // Publishes that their queue has not applied, once for each queue.
    BUDGET_LEADER_WAITS,  // Publishes that wait at a leader for room in its log.
    BUDGET_PARTIAL,       // Messages that are still arriving.
    BUDGET_TRANSACTIONS,  // Publishes that wait for a commit.
    BUDGET_ROUTES,        // Lists of the queues that a message goes to.
    BUDGET_DEAD_LETTERS,  // Messages that are being dead-lettered.
    BUDGET_QUEUE_READS,   // Messages that are read from disk for consumers of queues.
    BUDGET_STREAM_READS,  // Chunks that are read for consumers of streams.
    BUDGET_INPUT,         // Bytes from clients that are not handled yet.
    BUDGET_OUTPUT,        // Bytes that clients have not taken yet.
    BUDGET_MANAGEMENT,    // Management requests and answers between nodes. Only worker 0 has any.
    BUDGET_ACCESS,        // Questions to authentication back ends, and the answers that connections keep.
    BUDGET_MQTT,          // Subscriptions, wills, ids and topic aliases of connected MQTT clients.
    BUDGET_KINDS
};

enum { BUDGET_WINDOW_MIN = 16 << 10 };  // Between the target and the limit, every holder may have this much.

struct budget {
    struct budget_account {
        uint64_t used;
        uint64_t target;  // What the holders share. At most half of the limit.
        uint64_t limit;
    } accounts[BUDGET_KINDS];
    uint64_t watermark;  // What the accounts were sized for.
};

// Starts empty, and sized for a node with plenty of memory.
void budget_init(struct budget *b);
// Sizes the accounts for one of `workers` workers. What is charged stays.
void budget_resize(struct budget *b, uint64_t watermark, uint32_t workers);
const char *budget_kind_name(enum budget_kind kind);  // Such as "dead_letters".
// Frees the unused capacity of a buffer if the account is tight.
void budget_trim(const struct budget *b, enum budget_kind kind, struct buf *buffer);

static inline void budget_charge(struct budget *b, enum budget_kind kind, uint64_t bytes)
{
    b->accounts[kind].used += bytes;
}

static inline void budget_release(struct budget *b, enum budget_kind kind, uint64_t bytes)
{
    assert(b->accounts[kind].used >= bytes);
    b->accounts[kind].used -= bytes;
}

// Changes one holder's charge, which it keeps in `*charged`, to `bytes`.
static inline void budget_set(struct budget *b, enum budget_kind kind, uint64_t *charged, uint64_t bytes)
{
    b->accounts[kind].used += bytes - *charged;
    *charged = bytes;
}

// Whether memory that is only kept for speed should be given back.
static inline bool budget_is_tight(const struct budget *b, enum budget_kind kind)
{
    return b->accounts[kind].used >= b->accounts[kind].target / 2;
}

static inline bool budget_is_spent(const struct budget *b, enum budget_kind kind)
{
    return b->accounts[kind].used >= b->accounts[kind].limit;
}

// What is left below the limit.
static inline uint64_t budget_left(const struct budget *b, enum budget_kind kind)
{
    return budget_is_spent(b, kind) ? 0 : b->accounts[kind].limit - b->accounts[kind].used;
}

// How many bytes one holder may have now, from 1 to `most`.
static inline uint64_t budget_window(const struct budget *b, enum budget_kind kind, uint64_t most)
{
    const struct budget_account *a = &b->accounts[kind];
    const uint64_t window = a->used + BUDGET_WINDOW_MIN < a->target ? a->target - a->used
                            : a->used < a->limit                    ? BUDGET_WINDOW_MIN
                                                                    : 1;
    return window < most ? window : most;
}
