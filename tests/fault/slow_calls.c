// SPDX-License-Identifier: Apache-2.0
// An LD_PRELOAD library under which a call takes 0.6 s while the folder SLOW_CALLS has a file of its name.
// A slow call says so by making that file one byte long.
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

static void delay(const char *call)
{
    char path[PATH_MAX];
    snprintf(path, sizeof(path), "%s/%s", getenv("SLOW_CALLS"), call);
    if (truncate(path, 1) == 0) {
        usleep(600000);
    }
}

ssize_t pread(int fd, void *to, size_t len, off_t offset)
{
    delay("pread");
    return syscall(SYS_pread64, fd, to, len, offset);
}

int fdatasync(int fd)
{
    delay("fdatasync");
    return (int)syscall(SYS_fdatasync, fd);
}

// Only the HTTP thread is delayed, so that the others get ahead of it.
int listen(int fd, int backlog)
{
    char thread[16] = "";
    prctl(PR_GET_NAME, thread);
    if (strcmp(thread, "http") == 0) {
        delay("listen");
    }
    return (int)syscall(SYS_listen, fd, backlog);
}
