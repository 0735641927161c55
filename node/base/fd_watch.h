// SPDX-License-Identifier: Apache-2.0
// Watches a non-blocking descriptor on a libuv loop. Use it instead of uv_poll_t, with which libuv aborts the
// process when the kernel refuses another entry in an epoll set (fs.epoll.max_user_watches).
//
// No call fails. While the kernel refuses, a timer looks at the descriptor instead, so it is only slower.
//
// Owner thread: the loop's.
#pragma once
#include <stdint.h>
#include <uv.h>

struct fd_watch;

// As uv_poll_cb. A negative status means an error of the descriptor, and the watch has then stopped.
typedef void fd_watch_ready_fn(struct fd_watch *w, int status, int events);
typedef void fd_watch_closed_fn(struct fd_watch *w);

struct fd_watch {
    void *data;  // For the owner.
    uv_poll_t poll;
    uv_timer_t timer;  // Runs while there are events to watch for and the kernel refuses.
    fd_watch_ready_fn *ready;
    fd_watch_closed_fn *closed;
    int fd;
    int events;
    uint8_t handles_count;  // Initialised and not yet closed. `poll` is the second.
    bool has_warned;
};

void fd_watch_init(struct fd_watch *w, uv_loop_t *loop, int fd, fd_watch_ready_fn *ready);
// `events` are UV_READABLE and UV_WRITABLE. 0 stops the watch.
void fd_watch_set(struct fd_watch *w, int events);
// The descriptor may be closed at once, but the memory must last until `closed` is called.
void fd_watch_close(struct fd_watch *w, fd_watch_closed_fn *closed);
