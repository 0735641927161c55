// SPDX-License-Identifier: Apache-2.0
// Peer discovery by DNS. Main thread: these functions block on the resolver.
#pragma once
#include "node/base/rc.h"

struct node;

bool discovery_is_by_dns(const struct node *n);
// Before the workers start: adds the nodes that DNS lists to the configured peers. A node without data waits
// until the answer includes itself and the expected number of nodes. RC_SHUTDOWN: it was told to stop.
MUST_USE enum rc discovery_run(struct node *n);
// Whether the node is not a member yet and DNS now gives another complete list. Nodes only form a cluster
// from equal lists, so the node should then start again.
bool discovery_is_outdated(struct node *n);
