// SPDX-License-Identifier: Apache-2.0
// Counts the messages that wait in other queues of a vhost and will expire into a given queue.
//
// Only the counts of those queues are known, and not their messages. So where a route depends on a message's
// own key or headers, the whole backlog counts for every queue that it may reach. Each queue is asked once.
// Thread: one worker.
#pragma once
#include "node/base/escape.h"
#include "node/broker/queues.h"

struct feeders_config {
    struct queue_service *queues;
    struct broker *broker;
    const char *vhost;
    uint64_t source_group;    // See `includes_source`.
    void (*idle)(void *ctx);  // A count has ended. It must not call this interface.
    void *ctx;
};

struct feeder_backlog {
    uint64_t count, bytes;
    uint64_t bodies_only;  // So many of the messages are in `bytes` without their properties.
    bool includes_source;
    struct escaped_name largest;      // The queue that holds most of them, or empty.
    struct escaped_name unreachable;  // A queue that has not told its counts, or empty.
};

struct feeders;
// The first count reads the dead-letter exchanges of all queues of the vhost. Later changes are not noticed.
struct feeders *feeders_create(const struct feeders_config *config);
void feeders_destroy(struct feeders *f);  // Accepts NULL, as the next one does.
bool feeders_are_idle(const struct feeders *f);
// Returns false while this or another queue's feeders are being counted. Call it again once it is idle.
bool feeders_count(struct feeders *f, const struct broker_queue *q, struct feeder_backlog *out);
