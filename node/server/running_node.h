// SPDX-License-Identifier: Apache-2.0
// How a check reaches the node whose next start it judges. That node holds its ports, and only it knows what
// the cluster has. Every call blocks. Main thread.
#pragma once
#include "node/tools/ctl/client.h"

struct running_node {
    bool is_there;  // It may still not answer.
    bool is_connected;
    struct client client;
    json_t *status;  // The object of its answer to `status`, or NULL.
};

void running_node_find(struct running_node *r, const struct node_config *c);
// Takes the request. Gives the answer, or NULL if there is none.
json_t *running_node_ask(struct running_node *r, json_t *request, uint32_t timeout_ms);
void running_node_deinit(struct running_node *r);
