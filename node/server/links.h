// SPDX-License-Identifier: Apache-2.0
// Connects the shovels and federation links of a worker to the node. Thread: that worker's.
#pragma once
#include <stdint.h>

struct node_worker;

// Comes after the worker's sessions have been made.
void worker_links_attach(struct node_worker *w);
void worker_links_turn(struct node_worker *w);
uint64_t worker_links_next(const struct node_worker *w);
// For struct mgmt_config. Returns NULL before the node is a member.
struct links *worker_links_of(void *node, uint32_t worker);
// For a session service whose `ctx` is its worker.
extern const struct standby_port worker_standby_port;
