// SPDX-License-Identifier: Apache-2.0
// Divides the limit of open files. The node itself, its storage and its peers get what they need, and clients
// get the rest. Pure; any thread.
#pragma once
#include <stdint.h>

// So many clients are admitted under any limit, so that a node with too low a limit can still be drained.
enum { DESCRIPTOR_CLIENTS_MIN = 16 };

struct descriptor_needs {
    uint32_t inherited;  // Open before the node started.
    uint32_t workers;
    uint32_t listeners;
    uint32_t peers;
    uint32_t login_services;  // Back ends for logins that open connections.
};

// Each field is a number of descriptors.
struct descriptor_plan {
    uint32_t limit;
    uint32_t process;    // Event loops, listeners and log files. The node cannot start with fewer.
    uint32_t storage;    // The WAL, segments and LMDB.
    uint32_t streams;    // Files that stay open between writes.
    uint32_t peers;      // Links to other nodes.
    uint32_t greetings;  // Connections to the cluster port that have not proven the secret yet.
    uint32_t tools;      // Connections of warrenctl.
    uint32_t logins;     // Connections to login services.
    uint32_t links;      // Shovels and federation. They also use what clients leave.
    uint32_t clients;
    uint32_t missing;  // By how much the shares exceed the limit.
};

struct descriptor_plan descriptor_plan_make(uint32_t limit, const struct descriptor_needs *needs);
