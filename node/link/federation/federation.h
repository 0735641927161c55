// SPDX-License-Identifier: Apache-2.0
// Federation as the rest of the node sees it: two kinds of links, and the parameters that define them.
#pragma once
#include "node/link/link.h"

extern const struct link_kind federated_exchange_kind, federated_queue_kind;
extern const struct link_component federation_upstream_component, federation_upstream_set_component;
