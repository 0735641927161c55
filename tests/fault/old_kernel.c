// SPDX-License-Identifier: Apache-2.0
// An LD_PRELOAD library under which /proc/self/fd has the size 0, as it does before Linux 6.2.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>

int stat(const char *restrict file, struct stat *restrict buf)
{
    const int rc = fstatat(AT_FDCWD, file, buf, 0);
    if (rc == 0 && strcmp(file, "/proc/self/fd") == 0) {
        buf->st_size = 0;
    }
    return rc;
}
