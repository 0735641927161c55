// SPDX-License-Identifier: Apache-2.0
// The settings of shovels (docs/shovels.md). All strings belong to the node_config.
#pragma once
#include "node/config/rules.h"

enum { CONFIG_SHOVEL_KEYS = 29 };

struct config_shovel {
    char *name;
    char *texts[CONFIG_SHOVEL_KEYS];  // In the order of config_shovel_keys; NULL where one is not set.
};

struct config_shovels {
    uint32_t dynamic_max;  // Or CONFIG_UNLIMITED.
    bool is_predeclared;
    uint32_t duration_floor_s;
    struct config_groups statics;  // struct config_shovel
};
