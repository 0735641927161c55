// SPDX-License-Identifier: Apache-2.0
// The settings that say what may be created in the cluster, and what a new vhost starts with
// (docs/reference/access-control.md). The broker enforces them. All strings belong to the node_config.
#pragma once
#include "node/config/types.h"

// The groups of keys such as default_users.NAME.password, one for each NAME. Each item points to a struct
// whose first member is that name.
struct config_groups {
    void **items;
    uint32_t count;
};

struct config_integer {
    bool is_set;
    int64_t value;
};

// In all these groups, a pattern that is not set is NULL and stands for ".*".
struct config_default_user {
    char *name;
    char *vhost_pattern;
    char *password;  // NULL: the user has none.
    char *configure, *write, *read;
    struct config_list tags;
};

struct config_default_policy {
    char *name;
    char *vhost_pattern, *queue_pattern;
    char *apply_to;  // NULL: "all".
    struct config_integer expires_ms, message_ttl_ms, max_length, max_length_bytes;
    struct config_integer max_in_memory_length, max_in_memory_bytes, delivery_limit, queue_version;
    char *ha_mode, *ha_sync_mode;  // NULL if they are not set.
    struct config_list ha_params;  // One number, or the names of nodes.
};

struct config_default_limits {
    char *name;
    char *pattern;
    struct config_integer max_connections, max_queues;
};

struct config_default_quota {
    char *name;
    char *vhost_pattern;
    char *overflow;  // NULL if it is not set.
    struct config_integer max_bytes, max_messages, publish_rate, publish_bytes_rate;
};

enum config_validator { VALIDATOR_NONE, VALIDATOR_MIN_LENGTH, VALIDATOR_REGEXP };

struct config_rules {
    uint32_t vhosts_max, queues_max, exchanges_max;  // Of the whole cluster, or CONFIG_UNLIMITED.
    struct config_groups users;                      // struct config_default_user
    struct config_groups policies;                   // struct config_default_policy
    struct config_groups limits;                     // struct config_default_limits
    struct config_groups quotas;                     // struct config_default_quota
    int validator;                                   // enum config_validator
    uint32_t password_min_bytes;
    char *password_pattern;
    // In bytes. With 0, only the broker's own limits apply.
    uint32_t policy_name_max, policy_definition_max, parameter_name_max, parameter_value_max;
};
