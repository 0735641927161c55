// SPDX-License-Identifier: Apache-2.0
// How far a peer is behind what was written to its socket. Thread: the socket's owner.
#pragma once
#include <stdint.h>

struct client_socket;

// The bytes that the kernel has taken and not sent yet, or 0 if it does not tell.
uint32_t socket_unsent_bytes(int fd);
uint32_t client_socket_unsent_bytes(const struct client_socket *socket);
