// SPDX-License-Identifier: Apache-2.0
// Keeps reading a connection to the other broker while the program waits for something else, such as a
// Warren that has paused. RabbitMQ closes a connection on which it cannot send for 30 s, and then delivers
// again what Warren has stored meanwhile.
//
// The bytes are only put aside. The socket takes them first when it is next read, so its owner notices
// nothing. The owner's prefetch or credit limits how many come.
#pragma once
#include "node/base/blocking_wait.h"
#include "node/tools/perf/load_socket.h"

struct read_ahead {
    struct blocking_duty duty;
    struct load_socket *socket;
    // The oldest bytes are in `memory`, from `memory_at` on, and the others in the file.
    struct buf memory;
    size_t memory_at;
    int fd;  // A temporary file without a name, or -1.
    uint64_t file_at, file_len;
    struct buf last;  // Bytes that the file did not take. Nothing more is read while there are any.
};

// Call it once the socket has connected, and stop it before the socket is freed.
void read_ahead_start(struct read_ahead *r, struct load_socket *socket);
void read_ahead_stop(struct read_ahead *r);  // Accepts one that is zeroed.
// Tells whether the owner is waiting for this socket itself. One socket at a time can be awaited.
void read_ahead_set_awaited(const struct load_socket *socket);  // NULL: none is.
