// SPDX-License-Identifier: Apache-2.0
// What a worker's publishers know of the links between nodes. Thread: the worker's.
#pragma once

struct publisher;
struct session_service;

// Whether some member of the cluster is neither reachable nor known to have stopped. Call it on each change.
void session_service_set_cut(struct session_service *s, bool is_cut);

// Whether a cut has ever made it reject a message for a queue that is out of reach or was replaced.
bool publisher_is_cut_off(const struct publisher *p);
