// SPDX-License-Identifier: Apache-2.0
// The courier carries packets from one session service to another, on any worker of any node. Delivery is at
// most once, and in order between two workers. Owner thread: the worker's.
#pragma once
#include "node/base/map.h"
#include "node/session/session.h"
#include <stdatomic.h>

// The first byte of a packet. The values are sent between nodes.
enum packet_kind { PACKET_REPLY = 1, PACKET_PROBE = 2, PACKET_PROBE_ANSWER = 3, PACKET_QUOTAS = 4 };

struct courier {
    struct map outboxes;  // Node id -> struct outbox, while it has packets.
    struct map partials;  // Sender's node and worker -> struct buf: the start of a packet.
    size_t outbox_bytes;
    bool has_new;  // A packet has been queued since the last turn.
    _Atomic size_t
        shared_posted_bytes;  // On their way here from this node's workers; only a bound, so relaxed.
    struct buf frame;         // Scratch.
};

void courier_init(struct courier *c);
void courier_deinit(struct courier *c);
// Takes the packet's memory. Returns false if it is dropped, because the node is unknown or too much is
// waiting.
bool courier_send(struct session_service *s, uint32_t node, uint32_t worker, struct buf *packet);
// Sends what the links have room for.
void courier_turn(struct session_service *s);
static inline bool courier_is_idle(const struct courier *c)
{
    return map_count(&c->outboxes) == 0;
}
