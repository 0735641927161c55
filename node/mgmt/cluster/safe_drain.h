// SPDX-License-Identifier: Apache-2.0
// drain --when-safe, the stop hook of a pod. Worker 0.
#pragma once
#include "node/mgmt/operation.h"

// Answers with success once this node is drained and can stop without costing a majority. After a failure,
// the node is in maintenance mode only if it was before.
void safe_drain_begin(struct mgmt_request *r);
