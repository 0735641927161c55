// SPDX-License-Identifier: Apache-2.0
// The calls between the files of this folder.
#pragma once
#include "node/carrier/carrier.h"

// carrier_out.c
// Drops all runs, and the packets that have expired. The others will be sent from their start.
void carrier_disconnected(struct carrier_link *link, uint64_t now_ns);
// The node has acknowledged `sent` bytes of the runs on our connection with that number.
void carrier_taken(struct carrier *c, uint32_t node, uint64_t connection, uint64_t sent);
void carrier_release_all(struct carrier *c, struct list *packets);
