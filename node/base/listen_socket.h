// SPDX-License-Identifier: Apache-2.0
// Opens listening sockets, for clients and for other nodes alike.
//
// The address "[::]" means all IPv6 and IPv4 addresses, and only the latter on a host without IPv6. A port is
// never shared with another process. A host name is looked up on the calling thread.
#pragma once
#include "node/base/rc.h"
#include <stdint.h>

struct listen_request {
    const char *address;  // "host:port" or "[IPv6]:port". An empty host means "[::]"; port 0 any free port.
    uint32_t backlog;     // 0 only binds the socket, which shows whether the port is free.
    bool is_ipv6_only;    // For "[::]" beside an IPv4 listener on the same port.
};

// Whether an address has the form "unix:/PATH:0". A socket file on which nobody listens is replaced.
bool listen_socket_is_unix(const char *address);

// Gives a non-blocking socket. Returns RC_INVALID if the address is none, RC_BUSY if it is in use, RC_DENIED
// if its port needs a privilege, and RC_SYSTEM otherwise; `*why` then is a static text.
MUST_USE enum rc listen_socket_open(const struct listen_request *request, int *fd, const char **why);
uint16_t listen_socket_port(int fd);
// Takes a connection, non-blocking. RC_PENDING: there is none now. Any other error has been reported
// (host_trouble.h) and leaves the connection in the backlog, so the caller must pause or it would spin.
MUST_USE enum rc listen_socket_accept(int fd, int *accepted);
