// SPDX-License-Identifier: Apache-2.0
#include "node/base/loop_waker.h"
#include "node/base/fd_watch.h"
#include "node/base/mem.h"
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

struct loop_waker {
    struct fd_watch watch;  // Of an eventfd.
};

static void on_ready(struct fd_watch *watch, int status, int events)
{
    (void)status;
    (void)events;
    eventfd_t count;
    (void)eventfd_read(watch->fd, &count);  // It fails only if there is nothing to read.
}

struct loop_waker *loop_waker_create(uv_loop_t *loop)
{
    const int fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (fd < 0) {
        return NULL;
    }
    struct loop_waker *w = mem_alloc(sizeof(*w));
    fd_watch_init(&w->watch, loop, fd, on_ready);
    fd_watch_set(&w->watch, UV_READABLE);
    return w;
}

void loop_waker_send(struct loop_waker *w)
{
    (void)eventfd_write(w->watch.fd, 1);  // It fails only if the counter is full, which also ends the wait.
}

static void on_closed(struct fd_watch *watch)
{
    (void)watch;  // Other threads may still send, so the descriptor stays open.
}

void loop_waker_close(struct loop_waker *w)
{
    fd_watch_close(&w->watch, on_closed);
}

void loop_waker_destroy(struct loop_waker *w)
{
    close(w->watch.fd);
    free(w);
}
