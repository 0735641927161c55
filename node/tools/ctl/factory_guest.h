// SPDX-License-Identifier: Apache-2.0
// A new cluster may have the administrator guest with the password guest. If it takes the place of a cluster
// from which that user was deleted, a whole restore or migration deletes the user here too.
#pragma once
#include "node/tools/ctl/target.h"

#define FACTORY_GUEST_REASON "it has the factory password, and the source has no such user"

#define NO_ADMINISTRATOR_WARNING                                                                             \
    "no user of this cluster is an administrator. To get one, run `warrenctl add_user NAME` and "            \
    "`warrenctl set_user_tags NAME administrator` on a node's host"

// Both are the section "users" of definitions. Returns the entry of `present` that is to go, or NULL.
json_t *factory_guest_find(json_t *source, json_t *present);
json_t *factory_guest_delete(struct target *t);  // Gives an error answer, or NULL.

bool tags_have_administrator(json_t *tags);
// Asks the cluster, at the end of such a command. Returns false if the node does not say.
bool cluster_lacks_administrator(struct target *t);
