// SPDX-License-Identifier: Apache-2.0
// The sending end of a snapshot's transfer, as host_snapshot.c, host_snapshot_order.c and host_catch_up.c
// share it. Thread: the worker's.
#pragma once
#include "consensus/host/host_core.h"
#include "consensus/store/catch_up.h"

enum transfer_state {
    TRANSFER_RUNNING,
    TRANSFER_PAUSED,    // The group has no leader. It goes on if this replica is elected again by `until`.
    TRANSFER_DAMAGED,   // A live entry is damaged. It ends with a snapshot of `needs_index`, or at `until`.
    TRANSFER_FOLLOWED,  // All has arrived, and the log behind the snapshot is held for the member to `until`.
    TRANSFER_OVER,      // It is freed when its read is back.
};

struct snap_piece {
    struct buf bytes;  // Empty if there is no piece.
    uint64_t position, next;
    bool is_last;
};

struct snap_send {
    struct list link;     // In host.snap_sends. Those that have waited longest for a read come first.
    struct group *group;  // Holds a reference.
    struct peer *peer;
    uint64_t replica;
    enum transfer_state state;
    uint64_t until;
    uint64_t needs_index;
    struct glog_snapshot_info info;
    bool has_offer;  // It begins with one.
    bool is_small;   // All that the member lacks is about one piece, or a quiet queue's.

    uint64_t wanted;          // The position that the member has asked for.
    struct snap_piece piece;  // The one at that position.
    struct snap_piece ahead;  // The one after it.
    uint64_t offset;          // Bytes of `piece` that the net has taken.
    struct net_sender sender;
    size_t ahead_bytes;         // What the lane had to send before the last of those, at the last look.
    bool is_repeat;             // All of `piece` has left once, and no answer came.
    uint64_t unread;            // The position behind those two, which is being read or is read next.
    struct glog_extent extent;  // At `unread`.
    struct glog_snapshot_read read;
    uint64_t read_from;
    bool is_reading;

    uint64_t repeat_due;  // The piece is sent again then, or the member is told to go on waiting.
    uint64_t progress;    // When it last moved on, or last waited for its turn.
    uint64_t heard_at;    // When its node was last seen not to be suspect.
    uint64_t began;
    uint64_t sent_bytes;  // Of the pieces that the member has taken.
    uint64_t hold_bytes;  // No snapshot is taken meanwhile, until the log has grown by this.
};

static inline bool transfer_has_piece(const struct snap_send *s)
{
    return s->piece.bytes.len > 0;
}

// host_snapshot.c
struct snap_send *transfer_find(const struct group *g, uint64_t replica);  // One that has not ended, or NULL.
void transfer_offer(struct snap_send *s);
void transfer_read(struct snap_send *s, bool prefetches);

// host_snapshot_order.c: starts the offers and reads whose turn it is. Returns when to call it again.
uint64_t transfers_schedule(struct host *h);
