// SPDX-License-Identifier: Apache-2.0
// What --check-config adds when a running node has started it, for doctor or a rolling restart.
// A configuration may be valid, and still bring the node back as another one, or cut it off from the
// nodes that keep running.
#pragma once
#include "node/config/config.h"

enum { RESTART_CHECK_REPORT_FD = 3 };  // Where the check writes its result for the node.

// In the running node, on a thread that may block. Appends "NAME=value" and a NUL to both, for the
// environment of the check. The first value holds only checksums of the secrets, and the second is the
// command socket.
void restart_check_describe(const struct node_config *running, struct buf *variable, struct buf *control);

// In the check: that command socket. NULL unless a node has started the check and awaits a report.
const char *restart_check_socket(void);

// In the check: whether the first variable is there.
bool restart_check_is_asked(void);

// In the check. Without that variable it does nothing. Returns false, after appending the reason to `why`, if
// the node must not restart with `next` while its peers run. Otherwise it appends comments to `output` that
// change whenever one of the configuration's files does.
MUST_USE bool restart_check_judge(const struct node_config *next, struct buf *output, struct buf *why);
