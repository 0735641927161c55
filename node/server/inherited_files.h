// SPDX-License-Identifier: Apache-2.0
// Which file descriptors survive when the process executes a program in its own place. Those that it was
// started with do, such as the lock of a wrapper script. LMDB and libcurl open theirs without O_CLOEXEC, so
// all others are marked before the exec. Thread: the main one.
#pragma once

void inherited_files_note(void);         // Call it before anything is opened.
void inherited_files_keep(int fd);       // One that was opened later survives too.
void inherited_files_mark_others(void);  // Sets FD_CLOEXEC on all that were opened since.
