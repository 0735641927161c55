// SPDX-License-Identifier: Apache-2.0
// An LD_PRELOAD library that adds 2 ms to every fsync and fdatasync, as a network disk in a cloud does.
//
// If SLOW_SYNC_FILE names a path, syncs are slow only while that file exists, so that one running broker can
// be measured on both disks. The file is then made one byte long, which shows that the library is at work.
// Syncs of different threads are delayed side by side. Writes through O_DSYNC or io_uring are not delayed.
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

#ifndef DELAY_US
#define DELAY_US 2000
#endif

static int sync_late(long call, int fd)
{
    static atomic_bool was_slow;
    const char *path = getenv("SLOW_SYNC_FILE");
    const bool is_slow = path == NULL || access(path, F_OK) == 0;
    if (atomic_exchange(&was_slow, is_slow) != is_slow && is_slow && path != NULL) {
        (void)!truncate(path, 1);
    }
    if (is_slow) {
        usleep(DELAY_US);
    }
    return (int)syscall(call, fd);
}

int fsync(int fd)
{
    return sync_late(SYS_fsync, fd);
}

int fdatasync(int fd)
{
    return sync_late(SYS_fdatasync, fd);
}
