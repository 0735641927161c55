// SPDX-License-Identifier: Apache-2.0
// The one table of the host's errors (decision 36). Any thread.
//
//   Kind          Result code      Cause                              What the caller does
//   absent        RC_NO_FILE       ENOENT, and nothing else           It may conclude that there is no file.
//   shortage      RC_NO_SPACE      Bytes, inodes, quota, file size    It tries again later.
//                 RC_EXHAUSTED     Descriptors, threads, memory       It tries again later.
//   passing       RC_INACCESSIBLE  Any other failed open, stat,       It tries again later, and
//                                  read, listing or change of         concludes nothing about
//                                  a name                             the data.
//   damage        RC_CORRUPT       A wrong checksum; never an errno   It gives up that copy of the data.
//   failed write  RC_IO            Any other failed write or sync     Nothing more is written.
#pragma once
#include "node/base/rc.h"

enum host_call {
    HOST_CALL_ACCESS,  // Its failure loses no data: open, stat, read, list, allocate, rename, link, unlink,
                       // mkdir.
    HOST_CALL_WRITE,   // A write or a truncation.
    HOST_CALL_SYNC,    // After any error, even RC_NO_SPACE, what was written since the last sync may be lost.
};

enum rc host_error_rc(enum host_call call, int error);

// Whether the result is a shortage or a passing error, which must leave no lasting mark.
static inline bool host_error_is_temporary(enum rc rc)
{
    return rc == RC_NO_SPACE || rc == RC_EXHAUSTED || rc == RC_INACCESSIBLE;
}
