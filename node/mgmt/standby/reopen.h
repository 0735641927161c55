// SPDX-License-Identifier: Apache-2.0
// reopen_vhost for a vhost in one of the states that belong to standbys. Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

void standby_reopen(struct mgmt_request *r, const char *vhost);
