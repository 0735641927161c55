// SPDX-License-Identifier: Apache-2.0
// What the server tells a worker's publishers of the links between nodes. Thread: the worker's.
#pragma once
#include <stdbool.h>

struct session_service;

// Whether some member of the cluster is neither reachable nor known to have stopped. Call it on each change.
void session_service_set_cut(struct session_service *s, bool is_cut);
