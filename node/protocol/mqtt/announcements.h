// SPDX-License-Identifier: Apache-2.0
// The announcements of direct subscriptions (peers.h) that have reached this node, in their order.
//
// The worker that gets one appends it, and each worker reads the new ones before it routes a message. So an
// announcement is in force on the whole node as soon as it is appended, and wakes no other worker.
//
// All workers of the node share the list. Appending takes a lock, and reading takes none.
#pragma once
#include "node/base/rc.h"
#include "node/base/span.h"
#include "proto/cluster_carrier.pb-c.h"
#include <pthread.h>
#include <stdatomic.h>

struct mqtt_announcement {
    _Atomic(struct mqtt_announcement *) shared_next;  // Sequentially consistent, as is the count.
    _Atomic uint32_t shared_readers;                  // The workers that have not gone past it.
    Cluster__CourierHead head;                        // Only its numbers and flags are valid.
    uint64_t at_ns;                                   // When it arrived.
    struct span changes;                              // Of the filters. They lie behind this struct.
};

struct mqtt_announcements {
    pthread_mutex_t lock;
    struct mqtt_announcement start;  // Where each worker begins. It announces nothing.
    struct mqtt_announcement *last;
    uint32_t workers;
    size_t recent_bytes;  // Appended since the workers were last to be woken.
};

void mqtt_announcements_init(struct mqtt_announcements *all, uint32_t workers);
// Copies the announcement. Returns true if the caller must wake all workers, so that idle ones free memory.
MUST_USE bool mqtt_announcements_append(struct mqtt_announcements *all, const Cluster__CourierHead *head,
                                        struct span changes, uint64_t now_ns);
// Moves a worker's position to the next announcement, which stays valid until it moves again. Returns false
// if there is none.
MUST_USE bool mqtt_announcements_advance(struct mqtt_announcements *all, struct mqtt_announcement **position);
