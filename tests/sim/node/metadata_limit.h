// SPDX-License-Identifier: Apache-2.0
// The size limit of the metadata store, which a simulated run would never reach.
#pragma once

struct world;
// While it is set, the store takes only commands that free space. All nodes must be ready.
void world_set_metadata_full(struct world *w, bool is_full);

void image_set_metadata_full(bool is_full);  // Inside the node.
