// SPDX-License-Identifier: Apache-2.0
// The first few of any number of queues or exchanges, in an order that does not depend on the order in which
// they are added. So all nodes name the same ones. Thread: any one.
#pragma once
#include "node/mgmt/json.h"

enum { RANKED_MAX = 10 };

struct ranked {
    json_t *vhost, *name;  // Owned.
    json_t *details;       // Owned; for the caller to set.
    uint32_t magnitude;
};

// A zeroed ranking is empty.
struct ranking {
    uint32_t count;  // Of all that were added.
    uint32_t len;
    struct ranked items[RANKED_MAX];
};

// Larger sizes come first. Sizes with the same number of digits count as equal, so that the order holds still
// while they change, and then the names decide. Returns NULL if the object is not among the first.
struct ranked *ranking_add(struct ranking *r, struct span vhost, struct span name, uint64_t size);
void ranking_deinit(struct ranking *r);
