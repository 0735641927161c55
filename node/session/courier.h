// SPDX-License-Identifier: Apache-2.0
// The courier carries packets from one session service to another, on any worker of any node. Delivery is at
// most once, and in order between two workers. Owner thread: the worker's.
#pragma once
#include "node/carrier/carrier.h"
#include "node/session/session.h"
#include <stdatomic.h>

struct courier {
    struct carrier carrier;
    size_t outbox_bytes;  // Of the packets that the carrier has not released.
    bool has_new;         // A packet has been queued since the last turn.
    _Atomic size_t
        shared_posted_bytes;  // On their way here from this node's workers; only a bound, so relaxed.
};

void courier_init(struct session_service *s);
// Copies the head and takes the payload's memory. Returns false if the packet is dropped, because the node is
// unknown or too much is waiting.
bool courier_send(struct session_service *s, uint32_t node, uint32_t worker, const Cluster__CourierHead *head,
                  struct buf *payload);
// Sends what the links have room for. Call it at most once before each flush of the net.
void courier_turn(struct session_service *s, uint64_t now_ns);
// When packets are to be freed or given up. Room in a lane and a new connection bring a turn by themselves.
uint64_t courier_next(const struct session_service *s);
