// SPDX-License-Identifier: Apache-2.0
// Divides the memory that the kernel may spend on a node's socket buffers (docs/reference/limits.md).
//
// Every socket has a small buffer in each direction, which is not charged. The budget has three parts for
// what goes beyond that: a usual receive buffer for the first clients, the growth of the sockets of clients
// and links, and that of the sockets between nodes. socket_share.h applies the results to a socket.
//
// A receive buffer may be larger than what it holds and what its peer's rate needs. That unused part takes
// only what nobody needs, and up to a limit it does not count against those who do.
//
// Any thread. All atomics are relaxed: they guard no other memory, and a race only grants a little too much.
#pragma once
#include <stdatomic.h>
#include <stdint.h>

// The sizes are the kernel's, which include its overhead and are twice what SO_RCVBUF is given.
enum {
    SOCKET_SMALL_BYTES = 32 << 10,
    SOCKET_USUAL_BYTES = 128 << 10,  // Linux's default for receiving.
    SOCKET_PEER_BYTES = 256 << 10,   // What a socket between nodes may always have in each direction.
    SOCKET_BUDGET_MIN = 16 << 20,    // A watermark near zero blocks publishers, but must not slow consumers.
};

struct socket_budget {
    _Atomic uint64_t shared_limit_bytes;
    _Atomic uint64_t shared_usual_count;   // Sockets that have the usual receive buffer.
    _Atomic uint64_t shared_grown_bytes;   // What the sockets of clients and links have beyond their minimum.
    _Atomic uint64_t shared_unused_bytes;  // The part of that which is unused.
    _Atomic uint64_t shared_peers_count;   // Sockets between nodes that have needed more than their minimum.
    _Atomic uint64_t shared_fixed_bytes;   // The sum of the buffers whose size the user has set.
    _Atomic bool shared_is_exhausted;      // Nothing grows, and new clients are refused.
};

// What the monitor has last measured.
struct socket_budget_facts {
    uint64_t total_bytes, watermark_bytes;
    uint64_t used_bytes;     // Of the whole node.
    uint64_t sockets_bytes;  // The part of that in socket buffers.
};

// Sizes a budget, which starts zeroed. What is charged stays.
void socket_budget_follow(struct socket_budget *b, const struct socket_budget_facts *facts);
uint64_t socket_budget_limit(const struct socket_budget *b);
bool socket_budget_is_exhausted(const struct socket_budget *b);

// Returns whether one more socket may keep the usual receive buffer until it gives it back.
bool socket_budget_take_usual(struct socket_budget *b);
void socket_budget_give_back_usual(struct socket_budget *b);

// What a buffer of a client or link has beyond its minimum. Its owner keeps this, and it starts zeroed.
struct socket_charge {
    uint64_t bytes;
    uint64_t unused_bytes;  // A part of `bytes`.
};

// How much a buffer with this charge may have beyond its minimum, if it needs that. It is two thirds of what
// the others do not use, so one busy socket gets a large window and a newcomer always finds room.
uint64_t socket_budget_growth(const struct socket_budget *b, const struct socket_charge *own);
// The same if it does not need it: two thirds of what the others do not have.
uint64_t socket_budget_spare_growth(const struct socket_budget *b, const struct socket_charge *own);
void socket_budget_charge(struct socket_budget *b, struct socket_charge *own, struct socket_charge next);
// Whether idle sockets must give up their growth.
bool socket_budget_is_tight(const struct socket_budget *b);
// Whether so much is in use that it matters how old the charges are.
bool socket_budget_is_busy(const struct socket_budget *b);
// Whether unused buffers have passed their limit, which is the size of the part for growth. The excess counts
// as used, so that all buffers together stay within twice that part.
bool socket_budget_has_excess_unused(const struct socket_budget *b);
// Whether a socket that gave up so much may have it back, within those limits.
bool socket_budget_can_overdraw(const struct socket_budget *b, uint64_t bytes);

// Busy sockets between nodes have equal parts, which no client can take from them.
void socket_budget_add_peer(struct socket_budget *b);
void socket_budget_remove_peer(struct socket_budget *b);
uint64_t socket_budget_peer_growth(const struct socket_budget *b);

// Buffers of a fixed size are never limited. Adding returns false if together they exceed the budget.
bool socket_budget_add_fixed(struct socket_budget *b, uint64_t bytes);
void socket_budget_remove_fixed(struct socket_budget *b, uint64_t bytes);
