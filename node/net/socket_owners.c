// SPDX-License-Identifier: Apache-2.0
#include "node/net/socket_owners.h"
#include "node/base/listen_socket.h"
#include <sys/socket.h>
#include <unistd.h>

enum { REFUSALS_MAX = 4096 };  // For one listener at a time, since refused clients may come back at once.

void socket_owners_init(struct socket_owners *o)
{
    *o = (struct socket_owners){0};
    pthread_mutex_init(&o->lock, NULL);
}

void socket_owners_set(struct socket_owners *o, int fd, uint8_t owner)
{
    if (!o) {
        return;
    }
    assert(fd >= 0);
    pthread_mutex_lock(&o->lock);
    while (o->by_fd.len <= (size_t)fd) {
        buf_u8(&o->by_fd, SOCKET_OWNER_NONE);
    }
    o->by_fd.ptr[fd] = owner;
    pthread_mutex_unlock(&o->lock);
}

// Returns the owner's first socket from `from` on with the lock held, or -1 without it.
static int lock_next(struct socket_owners *o, uint8_t owner, int from)
{
    pthread_mutex_lock(&o->lock);
    for (int fd = from; (size_t)fd < o->by_fd.len; fd++) {
        if (o->by_fd.ptr[fd] == owner) {
            return fd;
        }
    }
    pthread_mutex_unlock(&o->lock);
    return -1;
}

// A shutdown would not reach a TCP client that is blocked in a write. A Unix socket has only that.
static void reset(int fd)
{
    const struct sockaddr nowhere = {.sa_family = AF_UNSPEC};
    if (connect(fd, &nowhere, sizeof(nowhere)) != 0) {
        shutdown(fd, SHUT_RDWR);
    }
}

uint32_t socket_owners_reset(struct socket_owners *o, uint8_t worker)
{
    assert(worker < SOCKET_OWNER_LISTENER);
    uint32_t count = 0;
    for (int fd = 0; (fd = lock_next(o, worker, fd)) >= 0; count++) {
        reset(fd);
        o->by_fd.ptr[fd] = SOCKET_OWNER_NONE;
        pthread_mutex_unlock(&o->lock);
    }
    return count;
}

void socket_owners_refuse_waiting(struct socket_owners *o)
{
    for (int fd = 0; (fd = lock_next(o, SOCKET_OWNER_LISTENER, fd)) >= 0; fd++) {
        int client;
        for (int i = 0; i < REFUSALS_MAX && listen_socket_accept(fd, &client) == RC_OK; i++) {
            close(client);
        }
        pthread_mutex_unlock(&o->lock);
    }
}
