// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/history/fields.h"
#include <assert.h>
#include <math.h>
#include <string.h>

enum {
    ALL_FIELDS = (1 << SERIES_FIELDS_MAX) - 1,
    PUBLISHING = 1 << METRIC_PUBLISH | 1 << HISTORY_CONFIRM | 1 << HISTORY_RETURN | 1 << HISTORY_DROP,
};

const struct history_fields history_length_fields = {.group = HISTORY_GROUP_LENGTHS,
                                                     .count = HISTORY_QUEUE_FIELDS,
                                                     .names = {[HISTORY_READY] = "messages_ready",
                                                               [HISTORY_UNACKED] = "messages_unacknowledged",
                                                               [HISTORY_ROLE] = "role"},
                                                     .sum_name = "messages",
                                                     .sum_mask = (1 << HISTORY_LENGTHS) - 1};
const struct history_fields history_message_fields = {
    .group = HISTORY_GROUP_MESSAGES,
    .count = HISTORY_MESSAGE_FIELDS,
    .names = {[METRIC_PUBLISH] = "publish",
              [METRIC_DELIVER] = "deliver",
              [METRIC_DELIVER_NO_ACK] = "deliver_no_ack",
              [METRIC_GET] = "get",
              [METRIC_GET_NO_ACK] = "get_no_ack",
              [METRIC_GET_EMPTY] = "get_empty",
              [METRIC_REDELIVER] = "redeliver",
              [METRIC_ACK] = "ack",
              [HISTORY_CONFIRM] = "confirm",
              [HISTORY_RETURN] = "return_unroutable",
              [HISTORY_DROP] = "drop_unroutable"},
    .sum_name = "deliver_get",
    .sum_mask = 1 << METRIC_DELIVER | 1 << METRIC_DELIVER_NO_ACK | 1 << METRIC_GET | 1 << METRIC_GET_NO_ACK};
const struct history_fields history_disk_fields = {
    .group = HISTORY_GROUP_MESSAGES,
    .count = METRICS_DISK,
    .names = {[METRIC_DISK_READS] = "disk_reads", [METRIC_DISK_WRITES] = "disk_writes"}};
const struct history_fields history_routing_fields = {
    .group = HISTORY_GROUP_MESSAGES,
    .count = METRICS_ROUTING,
    .names = {[METRIC_PUBLISH_IN] = "publish_in", [METRIC_PUBLISH_OUT] = "publish_out"}};
const struct history_fields history_byte_fields = {
    .group = HISTORY_GROUP_BYTES,
    .count = HISTORY_DIRECTIONS,
    .names = {[HISTORY_RECEIVED] = "recv_oct", [HISTORY_SENT] = "send_oct"}};
const struct history_fields history_churn_fields = {
    .group = HISTORY_GROUP_CHURN,
    .count = METRICS_CHURN,
    .names = {[METRIC_CONNECTION_CREATED] = "connection_created",
              [METRIC_CONNECTION_CLOSED] = "connection_closed",
              [METRIC_CHANNEL_CREATED] = "channel_created",
              [METRIC_CHANNEL_CLOSED] = "channel_closed",
              [METRIC_QUEUE_DECLARED] = "queue_declared",
              [METRIC_QUEUE_CREATED] = "queue_created",
              [METRIC_QUEUE_DELETED] = "queue_deleted"}};
const struct history_fields history_resource_fields = {
    .group = HISTORY_GROUP_RESOURCES,
    .count = HISTORY_RESOURCES,
    .names = {[HISTORY_MEMORY_USED] = "mem_used",
              [HISTORY_FILES_USED] = "fd_used",
              [HISTORY_SOCKETS_USED] = "sockets_used",
              [HISTORY_DISK_FREE] = "disk_free",
              [HISTORY_IO_WRITES] = "io_write_count",
              [HISTORY_IO_WRITTEN_BYTES] = "io_write_bytes",
              [HISTORY_IO_SYNCS] = "io_sync_count"}};

enum history_group history_group_of(struct span name)
{
    static const struct history_fields *const all[] = {
        &history_length_fields, &history_message_fields,  &history_routing_fields, &history_byte_fields,
        &history_churn_fields,  &history_resource_fields, &history_disk_fields};
    for (size_t f = 0; f < sizeof(all) / sizeof(all[0]); f++) {
        for (unsigned i = 0; i <= all[f]->count; i++) {
            const char *known = i < all[f]->count ? all[f]->names[i] : all[f]->sum_name;
            if (known && span_equal(name, span_str(known))) {
                return all[f]->group;
            }
        }
    }
    return HISTORY_GROUPS;
}

json_t *details_of_rate(double rate)
{
    json_t *details = json_object();
    json_object_set_new_nocheck(details, "rate", json_real(round(rate * 10) / 10));
    return details;
}

void details_set(json_t *to, const char *name, uint64_t total, double rate)
{
    char details[64];
    assert(strlen(name) + sizeof("_details") <= sizeof(details));
    memcpy(stpcpy(details, name), "_details", sizeof("_details"));
    json_object_set_new_nocheck(to, name, json_integer((json_int_t)total));
    json_object_set_new_nocheck(to, details, details_of_rate(rate));
}

static void set_fields(json_t *to, const struct history_fields *fields, uint32_t mask, const uint64_t *totals,
                       const double *rates)
{
    uint64_t sum = 0;
    double sum_rate = 0;
    for (uint32_t left = mask; left != 0; left &= left - 1) {
        const int i = __builtin_ctz(left);
        if (fields->names[i]) {
            details_set(to, fields->names[i], totals[i], rates[i]);
        }
        if (fields->sum_mask >> i & 1) {
            sum += totals[i];
            sum_rate += rates[i];
        }
    }
    if (fields->sum_mask & mask) {
        details_set(to, fields->sum_name, sum, sum_rate);
    }
}

void details_set_all(json_t *to, const struct history_fields *fields, unsigned count, const uint64_t *totals,
                     const double *rates)
{
    set_fields(to, fields, (1U << count) - 1, totals, rates);
}

json_t *message_stats_of(const uint64_t *totals, const double *rates, unsigned count)
{
    uint32_t shown = 0;
    for (unsigned i = 0; i < count; i++) {
        if (totals[i] != 0) {
            shown |= PUBLISHING >> i & 1 ? PUBLISHING : ALL_FIELDS & ~PUBLISHING;
        }
    }
    json_t *stats = json_object();
    set_fields(stats, &history_message_fields, shown & ((1U << count) - 1), totals, rates);
    return stats;
}
