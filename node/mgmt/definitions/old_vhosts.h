// SPDX-License-Identifier: Apache-2.0
// An export of RabbitMQ 3 sets compatibility 3 on each of its vhosts that has no queues and no setting yet.
// Such an export has no type for a queue that was declared without one, which means classic. So that also
// becomes the default type of such a vhost, unless it has one.
#pragma once
#include "node/mgmt/definitions/definitions.h"

// Any thread. Lists the vhosts of a prepared export of version 3 under DEFINITIONS_OLD_VHOSTS. Returns false
// if the document is of another version, or if a plan has done that already.
bool old_vhosts_list(json_t *document, const char *only_vhost);
// Worker 0. Keeps those that get the setting, and says for each what happens unless `warnings` is NULL.
void old_vhosts_choose(struct broker *b, json_t *document, json_t *warnings);
// Worker 0. Puts the setting into the section of vhosts, from where it is imported.
void old_vhosts_apply(struct broker *b, json_t *document);
