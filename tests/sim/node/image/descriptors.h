// SPDX-License-Identifier: Apache-2.0
// The file descriptors of a simulated process (libc_sockets.c).
#pragma once
#include "tests/sim/node/kernel.h"

// Using a descriptor that is not an open socket is a violation.
struct tcp_socket *descriptor_socket(int fd);
// Returns NULL if the open descriptor is not an epoll instance.
struct tcp_watcher *descriptor_epoll(int fd);
