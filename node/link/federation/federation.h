// SPDX-License-Identifier: Apache-2.0
// Federation as the rest of the node sees it: two kinds of links, and the parameters that define them.
#pragma once
#include "node/link/link.h"

extern const struct link_kind federated_exchange_kind, federated_queue_kind;
extern const struct link_component federation_upstream_component, federation_upstream_set_component;

// For the record of an exchange's link that comes from another cluster.
bool federation_definition_is_valid(const json_t *definition, struct buf *why);
bool federation_state_is_valid(const json_t *state);
