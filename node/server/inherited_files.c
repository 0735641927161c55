// SPDX-License-Identifier: Apache-2.0
#include "node/server/inherited_files.h"
#include "node/base/buf.h"
#include <dirent.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

static struct buf inherited;  // Of int.

// Leaves out standard input, output and error.
static void each_descriptor(void (*visit)(int fd))
{
    DIR *dir = opendir("/proc/self/fd");
    if (!dir) {
        return;
    }
    for (const struct dirent *entry; (entry = readdir(dir));) {
        const int fd = (int)strtol(entry->d_name, NULL, 10);
        if (fd > STDERR_FILENO && fd != dirfd(dir)) {
            visit(fd);
        }
    }
    closedir(dir);
}

void inherited_files_keep(int fd)
{
    fcntl(fd, F_SETFD, 0);
    buf_bytes(&inherited, &fd, sizeof(fd));
}

static void mark_unless_inherited(int fd)
{
    for (size_t at = 0; at < inherited.len; at += sizeof(fd)) {
        if (memcmp(inherited.ptr + at, &fd, sizeof(fd)) == 0) {
            return;
        }
    }
    fcntl(fd, F_SETFD, FD_CLOEXEC);
}

void inherited_files_note(void)
{
    each_descriptor(inherited_files_keep);
}

void inherited_files_mark_others(void)
{
    each_descriptor(mark_unless_inherited);
}
