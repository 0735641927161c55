// SPDX-License-Identifier: Apache-2.0
// Holds the host against what this node needs (node/alarm/host_rules.h). The node has its configuration and
// its budget of descriptors. Thread: the main one, except where it says otherwise.
#pragma once
#include "node/base/buf.h"

struct host_judge;
struct node;

// `warren --check-host`. It prints its report, changes no file, and returns the exit status.
int host_check_print(const struct node *n);
// Before any data is opened: logs the findings on limits, and fails if the node cannot run under them. It
// then starts the threads that would otherwise start on demand, when the host may no longer allow it.
MUST_USE enum rc host_check_start(const struct node *n);
// Only whether the limits of open files and file size allow a start. If not, the empty `why` gets the reason.
bool host_check_limits(const struct node *n, struct buf *why);
// Adds to the error of a full disk that it lacks inodes, if it does.
void host_check_explain_no_space(const struct node *n, struct buf *error);
// Worker 0, for doctor, after a probe was begun (node/alarm/host_probe.h).
void host_check_running(void *node, const struct host_judge *judge);
// Whether a new node can keep a file of `top_bytes` and store messages of `stored_bytes` without a disk
// alarm. If not, `error` says what is missing.
bool host_check_has_space(const struct node *n, uint64_t top_bytes, uint64_t stored_bytes, struct buf *error);
