// SPDX-License-Identifier: Apache-2.0
// load_definitions: every node imports the configured definitions at every start
// (docs/reference/definitions.md).
#pragma once
#include "node/base/buf.h"
#include "node/base/rc.h"
#include <jansson.h>
#include <stdatomic.h>
#include <stdint.h>

struct node;

// Belongs to worker 0 once the workers run.
struct boot_definitions {
    json_t *request;  // For mgmt_run. NULL: nothing is configured, or the import has ended.
    bool is_running;
    bool has_users;         // The files have some.
    bool has_default_user;  // It has been created, or need not be.
    uint64_t retry_at_ns;
    // Clients are not let in yet. Every worker reads it (relaxed) and is woken when it is cleared.
    _Atomic bool shared_holds_clients;
};

// Main thread, before the workers start: reads the files. Returns RC_INVALID, with the reason in `error`, if
// one cannot be read or is not JSON, and RC_FULL if they would take more than `memory_bytes`.
MUST_USE enum rc boot_definitions_read(struct node *n, uint64_t memory_bytes, struct buf *error);
// Worker 0, every turn. Returns when it wants to run again. Stops the node if the definitions are wrong.
uint64_t boot_definitions_turn(struct node *n, uint64_t now_ns);
void boot_definitions_deinit(struct boot_definitions *d);
