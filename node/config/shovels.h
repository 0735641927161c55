// SPDX-License-Identifier: Apache-2.0
// The settings of shovels (docs/reference/shovels.md). All strings belong to the node_config.
#pragma once
#include "node/config/rules.h"

enum { CONFIG_SHOVEL_KEYS = 31 };

struct config_shovel {
    char *name;
    char *texts[CONFIG_SHOVEL_KEYS];  // In the order of config_shovel_keys; NULL where one is not set.
    const char *erlang_origin;        // Where it is defined, if that is in Erlang terms.
};

// For a link whose URI does not say.
struct config_link_tls {
    struct config_list versions;
    uint32_t depth;
};

struct config_shovels {
    uint32_t dynamic_max;                       // Or CONFIG_UNLIMITED.
    uint32_t upstreams_max, upstream_sets_max;  // Likewise, for federation.
    struct config_link_tls amqp09_tls, amqp10_tls;
    bool is_predeclared;
    uint32_t duration_floor_s;
    struct config_groups statics;  // struct config_shovel
};
