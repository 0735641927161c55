// SPDX-License-Identifier: Apache-2.0
// What a node keeps in memory for standbys. All its work for them starts from these.
#pragma once
#include <stdint.h>

struct standby_holdings {
    uint32_t tables;   // They are made at their first use, and stay.
    uint32_t entries;  // Cuts, followers, watchers of the metadata, and vhosts and queues with notes.
};

struct world;
void world_add_standby_holdings(struct world *w, uint32_t node, struct standby_holdings *sum);

// Inside the node.
struct mgmt;
void image_add_standby_holdings(struct standby_holdings *sum);
void standby_holdings_add(struct standby_holdings *sum, struct mgmt *m, uint32_t workers);
