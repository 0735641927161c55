// SPDX-License-Identifier: Apache-2.0
// Starts the client protocols on a worker, and gives each its part of the loop turn.
//
// Thread: that worker's.
#pragma once
#include <stdint.h>

struct node_worker;

// The worker's broker, session service, queue drivers and sockets must exist.
void protocols_attach(struct node_worker *w);
// These call the function of the same name in each struct protocol_type, and return the earliest time.
void protocols_turn_begin(struct node_worker *w);
uint64_t protocols_turn_end(struct node_worker *w);
void protocols_leave(struct node_worker *w, bool is_stop);
bool protocols_are_busy(const struct node_worker *w);
uint64_t protocols_next(const struct node_worker *w);
// For struct mgmt_config; `node` is the struct node. Returns NULL until that worker is attached.
void *protocols_service_of(void *node, uint32_t worker, uint32_t protocol);
