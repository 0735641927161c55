// SPDX-License-Identifier: Apache-2.0
// What the HTTP API says of a node and of the cluster beyond their status. Results are new references.
// Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

// Adds this node's threads, disk counters, links and login mechanisms to `status`, and answers with it.
void node_facts_answer(struct mgmt_request *r, json_t *status);
// The HTTP sites among the listeners of a status.
json_t *node_facts_contexts(struct mgmt *c, json_t *listeners);
json_t *node_facts_exchange_types(void);
json_t *node_facts_cluster_id(const struct mgmt *c);
// Objects of strings. The configuration's cluster tags take the place of the global parameter of that name.
json_t *node_facts_tags(struct mgmt *c);
json_t *node_facts_cluster_tags(struct mgmt *c);
// Takes an object of tags. Except in the overview, RabbitMQ shows an empty one as an array.
json_t *node_facts_tags_or_array(json_t *tags);
// Adds the global parameters that RabbitMQ makes itself to an array of {name, value}.
void node_facts_add_parameters(struct mgmt *c, json_t *parameters);
