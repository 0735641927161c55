// SPDX-License-Identifier: Apache-2.0
#include "node/tools/ctl/socket_path.h"
#include "node/base/mem.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int socket_path_open(struct socket_path *out, const char *path)
{
    *out = (struct socket_path){.address = {.sun_family = AF_UNIX}, .directory_fd = -1};
    const size_t capacity = sizeof(out->address.sun_path);
    if (strlen(path) < capacity) {
        memcpy(out->address.sun_path, path, strlen(path));
        return 0;
    }
    const char *slash = strrchr(path, '/');
    if (!slash) {
        return ENAMETOOLONG;
    }
    char *directory = mem_strndup(path, (size_t)(slash - path) + 1);
    out->directory_fd = open(directory, O_PATH | O_DIRECTORY | O_CLOEXEC);
    const int error = errno;
    free(directory);
    if (out->directory_fd < 0) {
        return error;
    }
    if ((size_t)snprintf(out->address.sun_path, capacity, "/proc/self/fd/%d%s", out->directory_fd, slash) >=
        capacity) {
        socket_path_close(out);
        return ENAMETOOLONG;
    }
    return 0;
}

void socket_path_close(struct socket_path *p)
{
    if (p->directory_fd >= 0) {
        close(p->directory_fd);
    }
    p->directory_fd = -1;
}
