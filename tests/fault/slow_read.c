// SPDX-License-Identifier: Apache-2.0
// An LD_PRELOAD library under which every pread takes 0.6 s while the file SLOW_READ_FILE is there. A slow
// read says so by making that file one byte long.
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread(int fd, void *to, size_t len, off_t offset)
{
    const char *path = getenv("SLOW_READ_FILE");
    if (path && truncate(path, 1) == 0) {
        usleep(600000);
    }
    return syscall(SYS_pread64, fd, to, len, offset);
}
