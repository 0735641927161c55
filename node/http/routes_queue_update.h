// SPDX-License-Identifier: Apache-2.0
// The handler of the route that changes a queue's arguments (docs/reference/changing-arguments.md).
#pragma once
#include "node/http/route.h"

http_step_fn route_update_queue;
void route_plan_queue_update(struct http_request *r);
