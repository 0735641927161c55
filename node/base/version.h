// SPDX-License-Identifier: Apache-2.0
// Warren's version. The Makefile reads it from here for the package's name.
#pragma once
#include "node/base/feature.h"

#define WARREN_VERSION "0.9.0"
// The only other release that can be a peer. Its level is CLUSTER_LEVEL_FLOOR.
#define WARREN_PREVIOUS_VERSION "0.8.0"
// The RabbitMQ release whose behaviour this program follows.
#define RABBITMQ_VERSION "4.4.0"

// What a cluster tells its clients. They turn features on by it, so it waits for the level that those need.
static inline const char *rabbitmq_version_at(uint32_t level)
{
    return feature_is_enabled(FEATURE_RABBITMQ_4_4, level) ? RABBITMQ_VERSION : "4.3.6";
}
