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
// Whoever lacks room waits in the line of the account that lacks it, and is woken in turn (decision 45).
//
// Owner thread: the worker's.
#pragma once
#include "node/base/buf.h"
#include "node/base/list.h"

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

enum { BUDGET_WAKES_MAX = 256 };  // Of one line in one call. The others stay due.

// Large deliveries are sorted into classes by powers of two, from this size on.
enum { BUDGET_LARGE_BYTES = 128 << 10, BUDGET_SIZE_CLASSES = 13 };

struct budget_waiter;
// It is this waiter's turn, and it has left the line. It asks for admission again, here or later in the same
// turn of the worker. The function may free the waiter, and may make others join or leave.
typedef void budget_wake_fn(struct budget_waiter *w);

// A place in one line at a time. Its owner embeds it zeroed, and calls budget_leave before freeing it.
struct budget_waiter {
    struct list link;
    budget_wake_fn *wake;  // NULL unless it is in a line.
    uint64_t ticket;       // Its rank. A woken waiter keeps it until it is admitted; otherwise it is 0.
};

// Those who wait for one kind of room, in the order in which they came.
struct budget_line {
    struct list waiters;
    uint64_t tickets;  // The last one that was given out.
};

struct budget {
    struct budget_account {
        uint64_t used;
        uint64_t target;  // What the holders share. At most half of the limit.
        uint64_t limit;
        struct budget_line line;
    } accounts[BUDGET_KINDS];
    uint64_t watermark;  // What the accounts were sized for.
    // The part of BUDGET_OUTPUT that counts against the reserve of each size class (node/connection).
    uint64_t reserve_used[BUDGET_SIZE_CLASSES];
};

// Starts empty, and sized for a node with plenty of memory. It must not be moved afterwards.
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

static inline uint8_t budget_size_class(uint64_t bytes)
{
    uint8_t size_class = 0;
    while (size_class + 1 < BUDGET_SIZE_CLASSES && bytes / 2 >= (uint64_t)BUDGET_LARGE_BYTES << size_class) {
        size_class++;
    }
    return size_class;
}

// ---- waiting for an account ----

// Whether the caller may take one more item now: the account is not spent, and nobody has waited for longer.
// If not, `w` is in the line, and `wake` is called in its turn. Asking again does not change its place.
bool budget_admits(struct budget *b, enum budget_kind kind, struct budget_waiter *w, budget_wake_fn *wake);
// Gives up the place or the turn, if it has one.
void budget_leave(struct budget_waiter *w);

static inline bool budget_is_waiting(const struct budget_waiter *w)
{
    return w->wake != NULL;
}

// Wakes each account's waiters while it is not spent. Releasing memory never calls anybody. The worker calls
// this at the start of each turn, before its connections run.
void budget_turn(struct budget *b);
// Whether budget_turn would wake somebody. The worker asks last in each turn.
bool budget_is_due(const struct budget *b);

// ---- waiting for other room, such as that of a link ----

void budget_line_init(struct budget_line *line);
// As budget_admits, but the caller says whether there is room.
bool budget_line_admits(struct budget_line *line, bool has_room, struct budget_waiter *w,
                        budget_wake_fn *wake);
// Wakes the first waiter, and returns false if there is none. The line's owner repeats this while it has
// room.
bool budget_line_wake(struct budget_line *line);

static inline bool budget_line_is_empty(const struct budget_line *line)
{
    return list_is_empty(&line->waiters);
}
