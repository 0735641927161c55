// SPDX-License-Identifier: Apache-2.0
// The frames of management requests and answers that are on their way to other nodes. The carrier queues and
// splits them. They are charged to BUDGET_MANAGEMENT until they have been sent or dropped.
//
// They share the control lane with heartbeats and votes, so a long frame waits while the lane is busy, and
// the asking node fetches a long answer one part after another. What makes no progress for REMOTE_KEEP_MS, or
// is lost with its connection, is dropped, and the asking side times out.
//
// Thread: worker 0.
#pragma once
#include "node/carrier/carrier.h"
#include "proto/cluster_admin.pb-c.h"

enum { REMOTE_FRAME_BYTES_MAX = 1 << 20, REMOTE_KEEP_MS = 15000 };

struct remote_out {
    struct carrier carrier;
    struct list frames;  // Those that the carrier has.
};

void remote_out_init(struct remote_out *out, struct net *net, struct budget *budget);
void remote_out_deinit(struct remote_out *out);

// Sends a FRAME_ADMIN or FRAME_ADMIN_REPLY, and takes the content of `text`. Only with `may_split` may that
// be longer than REMOTE_FRAME_BYTES_MAX.
void remote_out_send(struct remote_out *out, uint32_t node_id, enum frame_type type,
                     const Warren__AdminHeader *h, struct buf *text, bool may_split, uint64_t now_ns);
// The node asks for the part at `offset` of the answer to its request. By asking for the end of the answer,
// it says that it no longer waits for the rest.
void remote_out_fetch(struct remote_out *out, uint32_t node_id, uint64_t request, uint64_t offset,
                      uint64_t now_ns);
// Whether the budget is spent and this node has not taken what is held for it. Nothing new should be started
// for it then. A node for which nothing is held is always served, so a dead one cannot stop the others.
bool remote_out_is_full(const struct remote_out *out, uint32_t node_id);
uint64_t remote_out_turn(struct remote_out *out, uint64_t now_ns);  // Returns when it wants to run again.
