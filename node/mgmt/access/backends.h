// SPDX-License-Identifier: Apache-2.0
// The state of this node's authentication back ends. Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

// A new array of the objects that list_auth_backends shows. `failed_s_ago` is added where there is an error.
json_t *auth_backends_json(struct mgmt *c);
