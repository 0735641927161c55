// SPDX-License-Identifier: Apache-2.0
// Where the confinement of the systemd unit is in the way of the configuration. Starting again does not mend
// that, so each refusal names the line that the unit needs. Nothing is refused unless the node itself is
// the service. Main thread.
#pragma once
#include "node/base/buf.h"

// Returns true and appends why, if the unit hides the folder, makes it read-only, or deletes it at each stop.
bool confinement_forbids_folder(const char *folder, struct buf *why);
// The same for a node that may not listen on a port.
bool confinement_forbids_low_ports(struct buf *why);
