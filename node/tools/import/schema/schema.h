// SPDX-License-Identifier: Apache-2.0
// The definitions of a stopped RabbitMQ node, from Mnesia or Khepri. Thread: one at a time.
#pragma once
#include "node/tools/import/files/import_dir.h"
#include <jansson.h>

enum schema_queue_type { SCHEMA_CLASSIC, SCHEMA_QUORUM, SCHEMA_STREAM };

#define SCHEMA_UNKNOWN_COUNT UINT64_MAX

// A queue that RabbitMQ would have after a restart. All that it points to belongs to the schema.
struct schema_queue {
    const char *vhost;
    struct span name;
    enum schema_queue_type type;
    struct span arguments;   // A field table.
    const char *node;        // The node of its process or leader, or "" if the record names none.
    struct span state_name;  // A stream's folder, or the name of a quorum queue's Ra server.
    const char *policy, *operator_policy;  // Those that RabbitMQ has applied, or "".
    uint64_t messages_max;  // Of a quorum queue, or SCHEMA_UNKNOWN_COUNT. See schema_bound_quorum_queues.
    json_t *entry;          // Its entry in the definitions.
};

struct schema {
    bool is_khepri;
    // The sections of a backup's definitions, without the keys that name a product or version. Policies,
    // parameters, arguments and exchange types are as RabbitMQ has them, also those that Warren refuses.
    json_t *definitions;
    struct schema_queue *queues;  // In the order of the section "queues".
    size_t queues_count;
    json_t *members;  // The names of the cluster's nodes, including this one.
    // What plugins keep in the store and the definitions cannot hold: the number of records by the name of
    // their table, such as "rabbit_delayed_messagerabbit@host". Empty tables are left out.
    json_t *other_tables;
    struct term_arena arena;
};

enum schema_store { SCHEMA_STORE_UNKNOWN, SCHEMA_IN_MNESIA, SCHEMA_IN_KHEPRI };

// `node` is the path of the node's folder. Every failure is reported. Call schema_deinit in either case.
MUST_USE enum rc schema_read(struct import_dir *dir, const char *node, enum schema_store store,
                             struct schema *out);
void schema_deinit(struct schema *schema);

// The folder that holds a vhost's message stores and queues.
struct import_path schema_vhost_folder(const char *node, const char *vhost);
// The folder of a stream or classic queue, which need not exist. A priority queue has one for each level, and
// `priority` is SCHEMA_NO_PRIORITY for any other.
enum { SCHEMA_NO_PRIORITY = -1 };
struct import_path schema_queue_folder(const char *node, const struct schema_queue *queue, int priority);

// Sets `messages_max` of each quorum queue to what its files prove. Every failure is reported, and leaves all
// unknown.
void schema_bound_quorum_queues(struct import_dir *dir, const char *node, struct schema *schema);
