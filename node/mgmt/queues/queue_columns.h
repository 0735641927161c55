// SPDX-License-Identifier: Apache-2.0
// The columns of list_queues, and how each gets its value.
#pragma once
#include "node/mgmt/queues/queue_stats.h"

// Valid within one loop turn.
struct queue_row {
    struct mgmt_request *request;
    struct span vhost;
    const struct broker_queue *queue;
    struct queue_stats stats;
};

struct queue_column;
extern const char queue_column_names[];                          // Separated by spaces.
const struct queue_column *queue_column_find(const char *name);  // `name` must be one of those.
// The statistics that the column needs. Any bit also means that it needs the leader.
uint64_t queue_column_stats(const struct queue_column *column);
json_t *queue_column_value(const struct queue_column *column, const struct queue_row *row);
