// SPDX-License-Identifier: Apache-2.0
// The start that imports RabbitMQ's data (docs/reference/importing.md). Main thread.
#pragma once
#include "node/base/rc.h"

struct node;

// Creates, fills and stops the node, which serves nobody meanwhile. After RC_OK the process must start again.
// Otherwise it must end, and the log says why: RC_INVALID if another try would be refused too, RC_SHUTDOWN if
// `is_told_to_end` said so. That function waits a moment, and stays true once it has been.
MUST_USE enum rc boot_import_run(struct node *n, bool (*is_told_to_end)(void));
