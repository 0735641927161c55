// SPDX-License-Identifier: Apache-2.0
// Keeps leaders away from nodes that have stepped back (consensus/peer/slowness.h). Thread: the worker's.
#pragma once
#include <stdint.h>

struct host;

void host_set_node_slow(struct host *h, uint32_t node_id, bool is_slow);  // It may be this node.
bool host_node_is_slow(const struct host *h, uint32_t node_id);
// Nodes for which this returns false are given no slow node's leaderships. It gets host_config.ctx.
void host_set_successor_filter(struct host *h, bool (*may_lead)(void *ctx, uint32_t node_id));
