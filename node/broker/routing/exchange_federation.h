// SPDX-License-Identifier: Apache-2.0
// The rule that limits how far a federated message travels. Both the exchange type x-federation-upstream and
// the links of node/link apply it. Pure; any thread.
#pragma once
#include "proto/amqp09/table.h"

// The header in which each link that a message has crossed has a table, the latest first.
#define FEDERATION_RECEIVED_FROM "x-received-from"
// The arguments of the exchange type.
#define FEDERATION_MAX_HOPS "x-max-hops"
#define FEDERATION_DOWNSTREAM_NAME "x-downstream-name"
#define FEDERATION_DOWNSTREAM_VHOST "x-downstream-vhost"

// Whether one of the tables in an array names this cluster and vhost.
bool federation_has_visited(struct span array, struct span cluster_name, struct span vhost);
// Whether a message with these headers may cross another link, into this cluster and vhost.
bool federation_may_forward(struct span headers, int64_t max_hops, struct span cluster_name,
                            struct span vhost);
