// SPDX-License-Identifier: Apache-2.0
// The nodes that have stepped back, as their heartbeats say. They need not answer a request for this.
// Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

// Returns a new object, or JSON null if that node is not slow. docs/reference/clustering.md describes it.
json_t *slow_status_of(struct mgmt *c, uint32_t node_id);
json_t *slow_status_of_all(struct mgmt *c);  // A new array of such objects.
