// SPDX-License-Identifier: Apache-2.0
// How those with much to send share a lane (docs/internals/sharing.md).
//
// A lane serves in order of arrival, so whatever waits in it delays every small frame. A sender therefore
// adds to a lane only while its own last frame is less than a burst from the front. Since it asks about its
// own frames alone, no other sender can keep it out. Thread: the worker that owns the net.
#pragma once
#include "consensus/host/net.h"
#include "node/base/limits.h"
#include "node/base/minmax.h"

enum { NET_TURN_MIN = NET_BURST_MIN / 2 };

// One sender's place in one lane. A zeroed one has sent nothing.
struct net_sender {
    uint64_t end;    // The value of net_progress.taken at which its last frame has left.
    uint64_t start;  // For net_has_turn: the value at which its latest row of frames begins to leave.
};

// What the lane carries in about 10 ms.
static inline size_t net_burst_bytes(struct net *n, uint32_t node, enum net_lane lane)
{
    return n->progress ? n->progress(n, node, lane).burst : NET_BURST_MAX;
}

// The size into which a sender cuts what it can.
static inline size_t net_frame_bytes(struct net *n, uint32_t node, enum net_lane lane)
{
    return min_size(net_burst_bytes(n, node, lane), LIMIT_FRAME_BYTES);
}

// The bytes that the socket must still take until the sender's last frame has left.
static inline size_t net_bytes_ahead(struct net *n, uint32_t node, enum net_lane lane,
                                     const struct net_sender *sender)
{
    const uint64_t taken = n->progress ? n->progress(n, node, lane).taken : UINT64_MAX;
    return sender->end > taken ? min_u64(sender->end - taken, n->queued(n, node, lane)) : 0;
}

// `gathered` bytes are about to be sent. After false, the upcall `writable` or `reset` follows.
static inline bool net_has_room(struct net *n, uint32_t node, enum net_lane lane,
                                const struct net_sender *sender, size_t gathered)
{
    const size_t burst = net_burst_bytes(n, node, lane);
    if (net_bytes_ahead(n, node, lane, sender) + gathered < burst) {
        return true;
    }
    n->await_progress(n, node, lane);
    return net_bytes_ahead(n, node, lane, sender) + gathered <
           burst;  // Another thread may have written meanwhile.
}

// As net_has_room, for a sender that does not gather its small frames. Behind a burst of others, even the
// smallest frame would end its turn. So its frames may follow each other until they have NET_TURN_MIN bytes.
static inline bool net_has_turn(struct net *n, uint32_t node, enum net_lane lane, struct net_sender *sender)
{
    if (n->progress) {
        const uint64_t end = n->progress(n, node, lane).taken + n->queued(n, node, lane);
        if (sender->end != end) {
            sender->start = end;
        } else if (end - sender->start < NET_TURN_MIN) {
            return true;
        }
    }
    return net_has_room(n, node, lane, sender, 0);
}

// Call it after each frame.
static inline void net_note_sent(struct net *n, uint32_t node, enum net_lane lane, struct net_sender *sender)
{
    if (n->progress) {
        sender->end = n->progress(n, node, lane).taken + n->queued(n, node, lane);
    }
}
