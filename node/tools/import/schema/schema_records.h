// SPDX-License-Identifier: Apache-2.0
// Turns RabbitMQ's records into the entries of a schema. Mnesia and Khepri hold the same records.
//
// What RabbitMQ drops at a restart is left out, and so is a record that refers to something that is gone.
#pragma once
#include "node/base/map.h"
#include "node/tools/import/files/import_record.h"
#include "node/tools/import/schema/schema.h"

struct schema_records {
    struct import_dir *dir;
    struct schema *schema;
    struct map vhosts, users;  // The names that exist.
    struct map resources;      // The encoded names of the exchanges and queues that exist.
    size_t queues_capacity;
    struct buf scratch;
};

// Makes `schema` empty, and returns the sink that fills it.
struct import_record_sink schema_records_init(struct schema_records *records, struct import_dir *dir,
                                              struct schema *schema);
void schema_records_deinit(struct schema_records *records);
