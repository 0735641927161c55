// SPDX-License-Identifier: Apache-2.0
// The chains of authentication back ends, and the keys of each back end. node/auth passes the back ends in,
// so this folder knows none of them.
#pragma once
#include "node/base/rc.h"
#include "node/config/rules.h"

struct config_section;
struct foreign_key;
struct loader;

enum {
    CONFIG_BACKENDS_MAX = 6,
    CONFIG_BACKEND_BYTES = 1024,
    CONFIG_BACKEND_SECTIONS_MAX = 12,  // Of one back end.
    CONFIG_CHAIN_STEPS_MAX = 8
};

struct config_backend {
    const char *name;     // As in `auth_backends`, the log and the metrics.
    const char *aliases;  // Its other names, separated by '|'. RabbitMQ's module comes first. May be NULL.
    // The rest is optional. While no chain uses the back end, its keys get a warning and have no effect, and
    // so does anything else under the prefix of its first section.
    //
    // Its tables (key.h), up to one whose `keys` is NULL. Their prefixes are whole, such as "auth_http.", and
    // their offsets count from the start of its settings, which have at most CONFIG_BACKEND_BYTES.
    const struct config_section *sections;
    size_t bytes;
    const struct foreign_key *foreign_keys;  // RabbitMQ's keys that it does not implement, with whole names.
    // Checks and completes the settings after all keys are read. It reports with loader_fail (loader.h).
    enum rc (*derive)(struct loader *l, void *settings);
};
// Returns NULL behind the last back end.
typedef const struct config_backend *config_backend_fn(uint32_t number);

// One entry of a chain, as it was written. The texts are NULL where they are not set.
struct config_chain_entry {
    char *name;  // The N of `auth_backends.N`.
    char *both, *authn, *authz;
};

// A step has a back end that checks the credentials and one that gives the permissions, often the same.
struct config_chain_step {
    struct config_chain_part {
        uint8_t backend;  // Its number.
        bool is_cached;
    } authn, authz;
};

struct config_chain {
    struct config_groups entries;  // struct config_chain_entry
    struct config_chain_step steps[CONFIG_CHAIN_STEPS_MAX];
    uint32_t steps_count;
};

struct config_auth {
    struct config_chain clients, http;  // The second is a copy of the first unless it was set.
    struct config_chain_entry cached;   // What `cache` stands for.
    uint32_t cache_ttl_ms;
    bool caches_refusals;
    uint64_t cache_bytes_max;
    uint32_t permission_ttl_ms;  // How long a connection keeps a permission that a back end has given.

    uint32_t used;  // Bit n is set if a chain uses back end n.
    bool is_cache_used;
    _Alignas(uint64_t) uint8_t settings[CONFIG_BACKENDS_MAX][CONFIG_BACKEND_BYTES];  // By number.
};
