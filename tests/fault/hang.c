// SPDX-License-Identifier: Apache-2.0
// An LD_PRELOAD library under which the workers hang while the file HANG_FILE is there. The node's other
// threads go on. A worker that hangs appends one byte to the file.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <unistd.h>

static void hang(void)
{
    const char *path = getenv("HANG_FILE");
    char thread[16] = "";
    prctl(PR_GET_NAME, thread);
    const int fd = path && strncmp(thread, "worker-", 7) == 0 ? open(path, O_WRONLY | O_APPEND) : -1;
    if (fd < 0) {
        return;
    }
    if (write(fd, "h", 1) != 1) {
        abort();
    }
    close(fd);
    while (access(path, F_OK) == 0) {
        usleep(10000);
    }
}

int epoll_pwait(int fd, struct epoll_event *events, int count, int timeout_ms, const sigset_t *signals)
{
    typedef int wait_fn(int, struct epoll_event *, int, int, const sigset_t *);
    hang();
    return ((wait_fn *)dlsym(RTLD_NEXT, "epoll_pwait"))(fd, events, count, timeout_ms, signals);
}

int epoll_wait(int fd, struct epoll_event *events, int count, int timeout_ms)
{
    return epoll_pwait(fd, events, count, timeout_ms, NULL);
}
