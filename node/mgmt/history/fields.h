// SPDX-License-Identifier: Apache-2.0
// The numbers that have a history, under the names of the HTTP API. Any thread.
#pragma once
#include "node/base/history.h"
#include <jansson.h>

// The numbers of one group are sampled for the same range.
enum history_group {
    HISTORY_GROUP_LENGTHS,
    HISTORY_GROUP_MESSAGES,
    HISTORY_GROUP_BYTES,
    HISTORY_GROUP_CHURN,
    HISTORY_GROUP_RESOURCES,
    HISTORY_GROUPS,
};

enum history_resource {
    HISTORY_MEMORY_USED,
    HISTORY_FILES_USED,
    HISTORY_SOCKETS_USED,
    HISTORY_DISK_FREE,
    HISTORY_IO_WRITES,
    HISTORY_IO_WRITTEN_BYTES,
    HISTORY_IO_SYNCS,
    HISTORY_RESOURCES,
};

// Describes the values of a series.
struct history_fields {
    enum history_group group;
    unsigned count;
    const char *names[SERIES_FIELDS_MAX];  // NULL for a value that is only part of the sum.
    const char *sum_name;                  // Of the sum of the values in `sum_mask`, or NULL.
    uint32_t sum_mask;
};
extern const struct history_fields history_length_fields,  // With "role", which only a queue has.
    history_message_fields, history_disk_fields, history_routing_fields, history_byte_fields,
    history_churn_fields, history_resource_fields;
// Returns HISTORY_GROUPS for a name that has no history.
enum history_group history_group_of(struct span name);

json_t *details_of_rate(double rate);
// Sets the field `name`, and `name`_details with its rate.
void details_set(json_t *to, const char *name, uint64_t total, double rate);
// Does so for the first `count` of the fields, and for their sum.
void details_set_all(json_t *to, const struct history_fields *fields, unsigned count, const uint64_t *totals,
                     const double *rates);
// The first `count` of history_message_fields. As in RabbitMQ, the fields about publishing are left out
// while they are all 0, and so are those about delivering.
json_t *message_stats_of(const uint64_t *totals, const double *rates, unsigned count);
