// SPDX-License-Identifier: Apache-2.0
// The threads that write a node's log (log.h).
#pragma once

// From now on, no caller of log.h waits for a disk, and log_reopen takes effect before the next line. Returns
// false if a thread cannot be started. Call it after log_configure, and after the process has detached.
bool log_threads_start(void);
