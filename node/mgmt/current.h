// SPDX-License-Identifier: Apache-2.0
// Further flags for the tables of operations, beside those of enum mgmt_flag.
#pragma once

// It goes with MGMT_CHANGES if only messages or a node's own state change. The operation then passes the gate
// as a read does, and its answer waits for no other node.
#define MGMT_KEEPS_METADATA (1 << 30)
// Every success comes from a declaration in the broker, which has already waited for the other nodes.
#define MGMT_DECLARES (1 << 29)
