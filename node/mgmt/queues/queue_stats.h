// SPDX-License-Identifier: Apache-2.0
// The numbers of all queues, collected with one request per node.
//
// A queue's leader knows its length and its drops. Every node knows what its own clients did with it. Queues
// for which no node answers as leader are then asked one by one: streams, queues in an election, and those
// led by a node of the first release.
#pragma once
#include "node/base/history.h"
#include "node/mgmt/operation.h"

enum queue_stat {
    STAT_READY,
    STAT_UNACKED,
    STAT_CONSUMERS,
    STAT_READY_BYTES,
    STAT_UNACKED_BYTES,
    STAT_DELAYED,
    STAT_DEAD_LETTERS,
    STAT_TERM,
    STAT_LAST_INDEX,
    STAT_COMMIT_INDEX,
    STAT_APPLIED_INDEX,
    STAT_SNAPSHOT_INDEX,
    STAT_BEHIND,                               // The number of replicas that lack committed entries.
    STAT_DROPPED,                              // One for each enum queue_drop.
    STAT_GROUPS = STAT_DROPPED + QUEUE_DROPS,  // This and the next four are as in struct queue_info.
    STAT_BLOCKED,
    STAT_BEFORE_GROUPING,
    STAT_PAUSED_UNTIL_MS,
    STAT_RATE_LIMITED_MS,
    STAT_DEAD_LETTERED,                                      // One for each enum message_death_reason.
    STAT_FLOW = STAT_DEAD_LETTERED + MESSAGE_DEATH_REASONS,  // One for each enum metrics_flow.
    STAT_FLOW_RATE = STAT_FLOW + METRICS_FLOW,               // The same, in thousandths per second.
    STAT_LENGTH_RATE = STAT_FLOW_RATE + METRICS_FLOW,  // Likewise for each enum history_length, but signed.
    // The rest are 0 from nodes before version 0.4. The first two need a `window_ms`.
    STAT_READY_BEFORE = STAT_LENGTH_RATE + HISTORY_LENGTHS,  // When the window began, or up to 5 s earlier.
    STAT_TAKEN_SINCE,                                        // First deliveries since then.
    STAT_LETTER_WAIT_MS,                                     // This and the next are a struct letter_holdup.
    STAT_LETTER_HAS_NO_ROUTE,
    QUEUE_STATS,
};
static_assert(QUEUE_STATS <= 62, "a set of statistics is a mask, and travels as a JSON integer");
#define STAT_BITS(first, count) (((UINT64_C(1) << (count)) - 1) << (first))

struct queue_stats {
    uint32_t leader_node;  // 0: no leader answered, and only the flows are known.
    uint64_t values[QUEUE_STATS];
};

struct queue_stats_wanted {
    uint64_t mask;   // Bits of enum queue_stat. The others may be 0 in the result.
    uint64_t group;  // Only this queue; 0 means all that the request covers.
    bool is_local;   // Asks only this node.
    uint32_t window_ms;
};

struct queue_stats_table;
// `done` is given the table, later and by the request's deadline.
typedef void queue_stats_fn(void *ctx, struct queue_stats_table *table);
void queue_stats_collect(struct mgmt_request *r, const struct queue_stats_wanted *wanted,
                         queue_stats_fn *done, void *ctx);
void queue_stats_get(const struct queue_stats_table *table, uint64_t group, struct queue_stats *out);
json_t *queue_stats_missing_nodes(const struct queue_stats_table *table);  // A borrowed array of names.
void queue_stats_destroy(struct queue_stats_table *table);

// Whether most of the queue's members are on nodes that this one can reach.
bool queue_has_majority_up(struct mgmt *c, const struct broker_queue *q);
// Whether that would still hold if one more node were down. The id 0 names none.
bool queue_has_majority_without(struct mgmt *c, const struct broker_queue *q, uint32_t node_id);
