// SPDX-License-Identifier: Apache-2.0
#include "node/base/file_space.h"
#include "node/base/minmax.h"
#include <errno.h>
#include <unistd.h>

enum { CHUNK_BYTES = 1 << 20 };

int file_space_write_zeros(int fd, uint64_t from, uint64_t to)
{
    static uint8_t zeros[CHUNK_BYTES];  // Without const, it takes no room in the program's file.
    int error = 0;
    while (error == 0 && from < to) {
        const ssize_t done = pwrite(fd, zeros, min_u64(to - from, CHUNK_BYTES), (off_t)from);
        if (done > 0) {
            from += (uint64_t)done;
        } else if (done == 0) {
            error = EIO;
        } else if (errno != EINTR) {
            error = errno;
        }
    }
    return error;
}

// A file system that cannot tell where its holes are is taken to have none.
static int fill_holes(int fd, uint64_t end)
{
    int error = 0;
    for (uint64_t at = 0; error == 0 && at < end;) {
        const off_t hole = lseek(fd, (off_t)at, SEEK_HOLE);
        if (hole < (off_t)at || (uint64_t)hole >= end) {
            break;
        }
        const off_t data = lseek(fd, hole, SEEK_DATA);
        if (data == hole || (data < 0 && errno != ENXIO)) {
            break;
        }
        at = data < 0 ? end : min_u64((uint64_t)data, end);
        error = file_space_write_zeros(fd, (uint64_t)hole, at);
    }
    return error;
}

int file_space_fill(int fd, uint64_t bytes)
{
    const off_t size = lseek(fd, 0, SEEK_END);
    if (size < 0) {
        return errno;
    }
    const int error = fill_holes(fd, min_u64((uint64_t)size, bytes));
    return error != 0 ? error : file_space_write_zeros(fd, (uint64_t)size, bytes);
}
