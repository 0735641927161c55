// SPDX-License-Identifier: Apache-2.0
// Tells systemd how the node is doing, in the protocol of sd_notify(3).
#pragma once

// Sends `state` ("READY=1", "STOPPING=1", or "" for none) and a line for `systemctl status`. Does nothing
// without $NOTIFY_SOCKET. Any thread; never blocks.
void supervisor_notify(const char *state, const char *status);
