// SPDX-License-Identifier: Apache-2.0
// The node's budget of file descriptors (node/alarm/descriptor_plan.h), and the quotas that enforce it.
// Owner thread: the main one until the workers start, and then worker 0. Any thread may use the quotas.
#pragma once
#include "node/alarm/descriptor_plan.h"
#include "node/net/endpoint.h"

struct node_config;
struct peer_net;

struct descriptors {
    struct descriptor_needs needs;
    struct descriptor_plan plan;
    uint32_t configured_peers, configured_clients_max;
    uint64_t plan_at_ns;
    struct quota sockets;  // Of clients and links together.
    struct quota clients;  // Within `sockets`.
};

// Raises the limit of open files to the hard limit, and divides it. Call it before any data is opened.
void descriptors_init(struct descriptors *d, const struct node_config *config);
// Follows changes of the limit and of the number of peers. `peers` may be NULL.
void descriptors_turn(struct descriptors *d, struct peer_net *peers, uint64_t now_ns);
void descriptors_log(const struct descriptors *d);
