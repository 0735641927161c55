// SPDX-License-Identifier: Apache-2.0
// The program that is now installed: the file at the path by which this process was started. After an upgrade
// that is no longer the file that runs. The path never comes from a request.
#pragma once
#include "node/base/buf.h"

struct node_config;

// Main thread. installed_program_recall finds the path before other threads start, and
// installed_program_hand_on keeps it across an exec.
void installed_program_recall(void);
void installed_program_hand_on(void);
const char *installed_program_path(void);  // Any thread. NULL if the system does not tell.

// Any thread. Whether the process is to execute that program after its orderly stop.
void installed_program_set_next(bool is_next);
bool installed_program_is_next(void);

// Any thread. From now on a check fails at once, so that none holds up the node's stop.
void installed_program_end_checks(void);

struct installed_program {
    char version[32];
    uint32_t fingerprint;  // It changes with the program's file, and with the configuration that it has read.
    struct buf report;     // What the check has written to RESTART_CHECK_REPORT_FD. The caller frees it.
    bool is_undecided;     // The check has failed only for lack of time or resources.
};

// Has the program check the configuration that the command line `argv` gives it. Returns false, after
// appending the reason to `why`, if it cannot be run, is older than this one or finds an error, also beside
// the `running` configuration (restart_check.h). It blocks for up to twice INSTALLED_PROGRAM_RUN_MS.
enum { INSTALLED_PROGRAM_RUN_MS = 20000 };
MUST_USE bool installed_program_check(char *const *argv, const struct node_config *running,
                                      struct installed_program *out, struct buf *why);
