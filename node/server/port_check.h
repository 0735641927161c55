// SPDX-License-Identifier: Apache-2.0
// Whether a node could open its sockets, found out without listening on any. The node has had
// listeners_build. Each function returns false after appending the reason to `why`. Main thread.
#pragma once
#include "node/server/running_node.h"

struct node;

// No two listeners need the same port. That does not depend on the host.
MUST_USE bool port_check_overlaps(const struct node *n, struct buf *why);
// This host has the addresses, and nobody but the running node has the ports.
MUST_USE bool port_check_host(const struct node *n, const struct running_node *running, struct buf *why);
// The other nodes would still find the node where its cluster has recorded it.
MUST_USE bool port_check_stays_reachable(const struct node *n, struct running_node *running, struct buf *why);
