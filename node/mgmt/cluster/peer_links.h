// SPDX-License-Identifier: Apache-2.0
// The state of this node's links to the other members, for status, doctor and the checks of
// readiness and before a stop.
// Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

// Returns a new array with an object for each other member. docs/reference/clustering.md describes the
// fields.
json_t *peer_links(struct mgmt *c);
// `links` joins those arrays of all nodes. Returns a clause that names two nodes which this node's stop would
// separate, or NULL if there are none.
json_t *peer_links_need_this_node(struct mgmt *c, const json_t *links);
// Returns the name of a member that serves a majority but that this node cannot reach, even through a bridge.
// It is valid for this loop turn. NULL if there is none.
const char *peer_links_cut_off_from(struct mgmt *c, uint32_t nodes_count);
