// SPDX-License-Identifier: Apache-2.0
#include "node/base/host_error.h"
#include <errno.h>
#include <stddef.h>

static const struct {
    int error;
    enum rc by_call[HOST_CALL_SYNC + 1];  // Access, write, sync.
} table[] = {
    {ENOENT, {RC_NO_FILE, RC_IO, RC_IO}},
    {ENOSPC, {RC_NO_SPACE, RC_NO_SPACE, RC_NO_SPACE}},
    {EDQUOT, {RC_NO_SPACE, RC_NO_SPACE, RC_NO_SPACE}},
    {EFBIG, {RC_NO_SPACE, RC_NO_SPACE, RC_IO}},
    {EMFILE, {RC_EXHAUSTED, RC_EXHAUSTED, RC_IO}},
    {ENFILE, {RC_EXHAUSTED, RC_EXHAUSTED, RC_IO}},
    {ENOMEM, {RC_EXHAUSTED, RC_EXHAUSTED, RC_IO}},
    {ENOBUFS, {RC_EXHAUSTED, RC_EXHAUSTED, RC_IO}},
    {ENOLCK, {RC_EXHAUSTED, RC_EXHAUSTED, RC_IO}},
    {EAGAIN, {RC_EXHAUSTED, RC_EXHAUSTED, RC_IO}},
};

enum rc host_error_rc(enum host_call call, int error)
{
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        if (table[i].error == error) {
            return table[i].by_call[call];
        }
    }
    return call == HOST_CALL_ACCESS ? RC_INACCESSIBLE : RC_IO;
}
