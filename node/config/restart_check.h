// SPDX-License-Identifier: Apache-2.0
// What --check-config adds when a running node has started it for a rolling restart. A configuration may be
// valid, and still bring the node back as another one, or cut it off from the nodes that keep running.
#pragma once
#include "node/config/config.h"

// In the running node, on a thread that may block. Appends "NAME=value" and a NUL, for the environment of the
// check. The value holds only checksums of the secrets.
void restart_check_describe(const struct node_config *running, struct buf *variable);

// In the check: whether that variable is there.
bool restart_check_is_asked(void);

// In the check. Without that variable it does nothing. Returns false, after appending the reason to `why`, if
// the node must not restart with `next` while its peers run. Otherwise it appends comments to `output` that
// change whenever one of the configuration's files does.
MUST_USE bool restart_check_judge(const struct node_config *next, struct buf *output, struct buf *why);
