// SPDX-License-Identifier: Apache-2.0
// Which worker has which client socket, so that another thread can end the connections of one that has
// stopped.
//
// A socket is taken out before it is closed, and the lock keeps its number from being used again meanwhile.
// Any thread.
#pragma once
#include "node/base/buf.h"
#include <pthread.h>

enum { SOCKET_OWNER_LISTENER = 254, SOCKET_OWNER_NONE = 255 };  // The others are workers.

struct socket_owners {
    pthread_mutex_t lock;
    struct buf by_fd;  // One byte for each.
};

void socket_owners_init(struct socket_owners *o);
void socket_owners_set(struct socket_owners *o, int fd, uint8_t owner);  // `o` may be NULL.
// Resets that worker's connections and returns their number. The worker closes the sockets when it runs.
uint32_t socket_owners_reset(struct socket_owners *o, uint8_t worker);
// Closes the connections that wait to be accepted.
void socket_owners_refuse_waiting(struct socket_owners *o);
