// SPDX-License-Identifier: Apache-2.0
// A value is made only for the columns that were asked for. A function returns NULL for "no value", which is
// also what all counts are while no leader answers.
#include "node/mgmt/queues/queue_columns.h"
#include "node/broker/nodes.h"
#include "node/broker/policies.h"
#include "node/mgmt/clients/connections.h"
#include "node/mgmt/history/fields.h"
#include "node/queue/policy.h"

struct queue_column {
    const char *name;
    json_t *(*value)(const struct queue_row *row, uint64_t stats);
    uint64_t stats;
};

#define BIT(stat) STAT_BITS(stat, 1)
#define LEADER BIT(STAT_TERM)

// ---- From the queue's record ----

static json_t *name(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    return json_span(row->queue->name);
}

static json_t *vhost(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    return json_span(row->vhost);
}

static json_t *type(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    return json_string(queue_type_name(row->queue->type));
}

static json_t *engine(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    return json_string(queue_engine_name(queue_engine_of(row->queue->target)));
}

static json_t *durable(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    return json_boolean(row->queue->is_durable);
}

static json_t *auto_delete(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    return json_boolean(row->queue->is_auto_delete);
}

static json_t *exclusive(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    return json_boolean(row->queue->is_exclusive);
}

static json_t *arguments(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    if (!request_is_http(row->request)) {
        return json_table(row->queue->arguments);
    }
    json_t *object = json_table_object(row->queue->arguments);  // RabbitMQ always shows the type here.
    json_object_set_new(object, "x-queue-type", json_string(queue_type_name(row->queue->type)));
    return object;
}

static json_t *owner_pid(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    uint32_t worker;
    const uint64_t connection = broker_queue_owner(row->queue, &worker);
    const char *node = node_name_of(row->request->mgmt, row->queue->target->members[0].node_id);
    return connection != 0 ? connection_pid(node, worker, connection) : NULL;
}

static json_t *policy(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    const struct broker_policy *p = broker_queue_policy(row->queue, false);
    return p ? json_text(p->name) : NULL;
}

static json_t *operator_policy(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    const struct broker_policy *p = broker_queue_policy(row->queue, true);
    return p ? json_text(p->name) : NULL;
}

static json_t *effective_policy(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    const struct broker_policy *p = broker_queue_policy(row->queue, false),
                               *o = broker_queue_policy(row->queue, true);
    struct buf table = {0};
    policy_merge(p ? p->definition : span_str(""), o ? o->definition : span_str(""), &table);
    json_t *definition = json_table_object(buf_span(&table));
    buf_deinit(&table);
    return definition;
}

// What is in effect, which on raft is `commit` whatever a policy says. Queues that sync nothing for a confirm
// have no value.
static json_t *queue_sync(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    const struct broker_queue *q = row->queue;
    const enum queue_engine engine = queue_engine_of(q->target);
    if (engine == QUEUE_ENGINE_FOLLOW || !q->is_durable || q->is_exclusive) {
        return NULL;
    }
    const struct broker_policy *p = broker_queue_policy(q, false), *o = broker_queue_policy(q, true);
    const struct policy_sources sources = {q->type, q->arguments, p ? p->definition : span_str(""),
                                           o ? o->definition : span_str("")};
    struct queue_settings settings;
    policy_resolve(&sources, &settings);
    return json_string(engine == QUEUE_ENGINE_SOLO && settings.syncs_at_interval ? "interval" : "commit");
}

static json_t *nodes_of(const struct queue_row *row, bool only_online)
{
    struct mgmt *c = row->request->mgmt;
    json_t *names = json_array();
    for (uint32_t i = 0; i < row->queue->target->members_count; i++) {
        const struct broker_node *n = broker_node_by_id(c->broker, row->queue->target->members[i].node_id);
        if (n && (!only_online || node_is_up(c, n->node_id))) {  // Without a node the place is vacant.
            json_array_append_new(names, json_span(n->name));
        }
    }
    return names;
}

static json_t *members(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    return nodes_of(row, false);
}

static json_t *online(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    return nodes_of(row, true);
}

// ---- From the leader ----

static json_t *leader(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    return row->stats.leader_node ? json_text(node_name_of(row->request->mgmt, row->stats.leader_node))
                                  : NULL;
}

static json_t *node(const struct queue_row *row, uint64_t stats)
{
    json_t *led_by = leader(row, stats);
    return led_by ? led_by
                  : json_text(node_name_of(row->request->mgmt, row->queue->target->members[0].node_id));
}

static json_t *state(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    if (row->stats.leader_node == 0) {
        return json_string("down");
    }
    return json_string(queue_has_majority_up(row->request->mgmt, row->queue) ? "running" : "minority");
}

// The sum of the column's statistics.
static json_t *count(const struct queue_row *row, uint64_t stats)
{
    uint64_t sum = 0;
    for (; stats != 0; stats &= stats - 1) {
        sum += row->stats.values[__builtin_ctzll(stats)];
    }
    return row->stats.leader_node ? json_integer((json_int_t)sum) : NULL;
}

// Raft's numbers are unknown for a stream, and for a queue that was asked on its own.
static json_t *raft_count(const struct queue_row *row, uint64_t stats)
{
    return row->stats.values[STAT_TERM] > 0 ? count(row, stats) : NULL;
}

static json_t *by_reason(const struct queue_row *row, uint64_t stats)
{
    json_t *reasons = row->stats.leader_node ? json_object() : NULL;
    const int first = __builtin_ctzll(stats);
    for (int i = 0; reasons && i < __builtin_popcountll(stats); i++) {
        json_object_set_new(reasons, queue_drop_name((enum queue_drop)i),
                            json_integer((json_int_t)row->stats.values[first + i]));
    }
    return reasons;
}

static json_t *message_stats(const struct queue_row *row, uint64_t stats)
{
    (void)stats;
    double rates[METRICS_FLOW];
    for (size_t i = 0; i < METRICS_FLOW; i++) {
        rates[i] = (double)row->stats.values[STAT_FLOW_RATE + i] / 1000;
    }
    return message_stats_of(row->stats.values + STAT_FLOW, rates, METRICS_FLOW);
}

// The sum of the column's rates.
static json_t *length_details(const struct queue_row *row, uint64_t stats)
{
    uint64_t sum = 0;
    for (; stats != 0; stats &= stats - 1) {
        sum += row->stats.values[__builtin_ctzll(stats)];
    }
    return row->stats.leader_node ? details_of_rate((double)(int64_t)sum / 1000) : NULL;
}

// ---- Columns of RabbitMQ that describe its internals ----

static json_t *zero(const struct queue_row *row, uint64_t stats)
{
    (void)row;
    (void)stats;
    return json_integer(0);
}

// clang-format off
#define COLUMNS(X) \
    X(name, name, 0) \
    X(vhost, vhost, 0) \
    X(type, type, 0) \
    X(engine, engine, 0) \
    X(queue_sync, queue_sync, 0) \
    X(durable, durable, 0) \
    X(auto_delete, auto_delete, 0) \
    X(exclusive, exclusive, 0) \
    X(owner_pid, owner_pid, 0) \
    X(arguments, arguments, 0) \
    X(policy, policy, 0) \
    X(operator_policy, operator_policy, 0) \
    X(effective_policy_definition, effective_policy, 0) \
    X(state, state, LEADER) \
    X(leader, leader, LEADER) \
    X(pid, leader, LEADER) \
    X(node, node, LEADER) \
    X(members, members, 0) \
    X(online, online, 0) \
    X(messages, count, BIT(STAT_READY) | BIT(STAT_UNACKED) | BIT(STAT_DELAYED) | BIT(STAT_DEAD_LETTERS)) \
    X(messages_ready, count, BIT(STAT_READY)) \
    X(messages_unacknowledged, count, BIT(STAT_UNACKED)) \
    X(messages_delayed, count, BIT(STAT_DELAYED)) \
    X(messages_dlx, count, BIT(STAT_DEAD_LETTERS)) \
    X(message_bytes, count, BIT(STAT_READY_BYTES) | BIT(STAT_UNACKED_BYTES)) \
    X(message_bytes_ready, count, BIT(STAT_READY_BYTES)) \
    X(message_bytes_unacknowledged, count, BIT(STAT_UNACKED_BYTES)) \
    X(consumers, count, BIT(STAT_CONSUMERS)) \
    X(messages_dropped, count, STAT_BITS(STAT_DROPPED, QUEUE_DROPS)) \
    X(dropped, by_reason, STAT_BITS(STAT_DROPPED, QUEUE_DROPS)) \
    X(dead_lettered, by_reason, STAT_BITS(STAT_DEAD_LETTERED, MESSAGE_DEATH_REASONS)) \
    X(message_stats, message_stats, STAT_BITS(STAT_FLOW, 2 * METRICS_FLOW)) \
    X(messages_details, length_details, STAT_BITS(STAT_LENGTH_RATE, HISTORY_LENGTHS)) \
    X(messages_ready_details, length_details, BIT(STAT_LENGTH_RATE + HISTORY_READY)) \
    X(messages_unacknowledged_details, length_details, BIT(STAT_LENGTH_RATE + HISTORY_UNACKED)) \
    X(term, raft_count, BIT(STAT_TERM)) \
    X(last_index, raft_count, BIT(STAT_LAST_INDEX)) \
    X(commit_index, raft_count, BIT(STAT_COMMIT_INDEX)) \
    X(applied_index, raft_count, BIT(STAT_APPLIED_INDEX)) \
    X(snapshot_index, raft_count, BIT(STAT_SNAPSHOT_INDEX)) \
    X(replicas_behind, raft_count, BIT(STAT_BEHIND)) \
    X(memory, zero, 0) \
    X(messages_ram, zero, 0) \
    X(message_bytes_ram, zero, 0) \
    X(messages_ready_ram, NULL, 0) \
    X(messages_unacknowledged_ram, NULL, 0) \
    X(messages_persistent, NULL, 0) \
    X(message_bytes_persistent, NULL, 0) \
    X(exclusive_consumer_pid, NULL, 0) \
    X(exclusive_consumer_tag, NULL, 0) \
    X(head_message_timestamp, NULL, 0) \
    X(disk_reads, NULL, 0) \
    X(disk_writes, NULL, 0) \
    X(consumer_utilisation, NULL, 0) \
    X(consumer_capacity, NULL, 0)
// clang-format on

#define WORD(column, function, stats) #column " "
const char queue_column_names[] = COLUMNS(WORD);
#define ROW(column, function, stats) {#column, function, stats},
static const struct queue_column columns[] = {COLUMNS(ROW)};

const struct queue_column *queue_column_find(const char *column)
{
    size_t i = 0;
    while (strcmp(columns[i].name, column) != 0) {
        i++;
        assert(i < sizeof(columns) / sizeof(columns[0]));
    }
    return &columns[i];
}

uint64_t queue_column_stats(const struct queue_column *column)
{
    return column->stats;
}

json_t *queue_column_value(const struct queue_column *column, const struct queue_row *row)
{
    json_t *value = column->value ? column->value(row, column->stats) : NULL;
    return value ? value : request_no_value(row->request);
}
