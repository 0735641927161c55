// SPDX-License-Identifier: Apache-2.0
// The address of a Unix socket whose path may be longer than the 107 bytes that an address holds.
#pragma once
#include <sys/socket.h>
#include <sys/un.h>

struct socket_path {
    struct sockaddr_un address;
    int directory_fd;  // A long path is reached through this descriptor; otherwise it is -1.
};

// Returns 0 or an errno. The address is valid until socket_path_close.
int socket_path_open(struct socket_path *out, const char *path);
void socket_path_close(struct socket_path *p);
