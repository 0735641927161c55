// SPDX-License-Identifier: Apache-2.0
// Explains why a data directory could not be used. Blocks for the disk; for failures at start-up.
#pragma once
#include "node/base/buf.h"
#include "node/base/host_error.h"

// Looks for a path in or above `dir` that this process may not read and write. If there is one, appends the
// path, the system's error and the user id, and returns true.
bool data_dir_explain(const char *dir, struct buf *out);
// Whether a start waits for this error to pass. It does not wait for wrong permissions.
bool data_dir_may_recover(const char *dir, enum rc rc);
