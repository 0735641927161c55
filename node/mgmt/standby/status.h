// SPDX-License-Identifier: Apache-2.0
// The state of a vhost that is a standby or has one, from this node's metadata alone. Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

// Gives the vhost's row of standby_status, or NULL if it has none.
json_t *standby_status_row(struct mgmt *m, struct broker_vhost *v);
