// SPDX-License-Identifier: Apache-2.0
// `warren --rescue FILE` writes a backup from a data directory that its cluster no longer accepts. Main
// thread.
#pragma once
#include "node/base/rc.h"

struct node;

// Logs the outcome. The process must end afterwards. `is_told_to_end` may wait for a few milliseconds.
MUST_USE enum rc rescue_run(struct node *n, bool (*is_told_to_end)(void));
