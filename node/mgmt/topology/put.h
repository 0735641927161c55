// SPDX-License-Identifier: Apache-2.0
// Tells a repeated declaration from a new one before it starts.
#pragma once
#include "node/mgmt/operation.h"

// Whether this node has the object of a request with MGMT_DECLARES. It leaves the request unanswered.
bool put_finds_its_object(struct mgmt_request *r);
