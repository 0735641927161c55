// SPDX-License-Identifier: Apache-2.0
// The result of a metadata command in words. Any thread.
#pragma once
#include "node/base/rc.h"

// A command waits for a full disk. Its RC_NO_SPACE, which all releases send, means that LMDB's map is full.
static inline const char *meta_result_text(enum rc rc)
{
    if (rc == RC_NO_SPACE) {
        return "the metadata store has reached its size limit; delete definitions or retained messages, or "
               "raise the nodes' limit of address space if they have one";
    }
    return rc_text(rc);
}
