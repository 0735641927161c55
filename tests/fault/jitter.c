// SPDX-License-Identifier: Apache-2.0
// A library for LD_PRELOAD that pauses a node's threads at random, as a busy host does. It makes the races
// between threads, nodes and tests frequent, which otherwise show in one of hundreds of runs.
// A node that has the text JITTER_SLOW_NODE in an argument also has a slow disk, and so lags.
#define _GNU_SOURCE 1
#include <errno.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum {
    ONE_CALL_IN = 16,
    SHORTEST_US = 1000,
    LENGTHS = 6,       // Each is twice the one before.
    SHARE = 4,         // A busy thread is paused for one part in so many of its time.
    BURST_US = 90000,  // An idle thread saves up this much.
    SLOW_SYNC_US = 10000,
};

static bool has_slow_disk;

__attribute__((constructor)) static void begin(int argc, char **argv)
{
    const char *slow = getenv("JITTER_SLOW_NODE");
    for (int i = 1; slow && i < argc; i++) {
        if (strstr(argv[i], slow)) {
            has_slow_disk = true;
        }
    }
}

static void pause_perhaps(void)
{
    static __thread int64_t last_us, allowed_us;
    if (strcmp(program_invocation_short_name, "warren") != 0) {
        return;
    }
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    int64_t now_us = now.tv_sec * 1000000 + now.tv_nsec / 1000;
    allowed_us += (now_us - last_us) / SHARE;
    last_us = now_us;
    if (allowed_us > BURST_US) {
        allowed_us = BURST_US;
    }
    uint64_t draw = ((uint64_t)now.tv_nsec * 0x9e3779b97f4a7c15) >> 32;
    if (allowed_us > 0 && draw % ONE_CALL_IN == 0) {
        unsigned us = SHORTEST_US << (draw / ONE_CALL_IN % LENGTHS);
        allowed_us -= us;
        usleep(us);
    }
}

int epoll_wait(int fd, struct epoll_event *events, int most, int timeout_ms)
{
    int ready = epoll_pwait(fd, events, most, timeout_ms, NULL);
    if (ready > 0) {
        pause_perhaps();
    }
    return ready;
}

int fdatasync(int fd)
{
    pause_perhaps();
    if (has_slow_disk) {
        usleep(SLOW_SYNC_US);
    }
    return (int)syscall(SYS_fdatasync, fd);
}

// A thread that wakes another one often loses its processor to it.
static ssize_t after_waking(ssize_t written)
{
    if (written > 0) {
        pause_perhaps();
    }
    return written;
}

ssize_t write(int fd, const void *bytes, size_t size)
{
    return after_waking(syscall(SYS_write, fd, bytes, size));
}

ssize_t send(int fd, const void *bytes, size_t size, int flags)
{
    return after_waking(sendto(fd, bytes, size, flags, NULL, 0));
}

ssize_t sendmsg(int fd, const struct msghdr *message, int flags)
{
    return after_waking(syscall(SYS_sendmsg, fd, message, flags));
}
