// SPDX-License-Identifier: Apache-2.0
// Waiting and heartbeats for the connections to the other broker, in all three protocols.
#pragma once
#include "node/base/blocking_wait.h"
#include "node/tools/migrate/address.h"
#include "node/tools/migrate/read_ahead.h"
#include "node/tools/perf/load_socket.h"

// Sends a connection's heartbeats, and any output that is left, while the program waits for anything.
struct wire_heartbeat {
    struct blocking_duty duty;
    struct load_socket *socket;  // At every wait, its output must end with a whole frame.
    struct span frame;           // Borrowed.
    uint64_t interval_ms, due_ms;
};
// `timeout_ms` is how long the broker accepts silence. A zeroed one may be stopped without a start.
void wire_heartbeat_start(struct wire_heartbeat *h, struct load_socket *socket, struct span frame,
                          uint64_t timeout_ms);
void wire_heartbeat_stop(struct wire_heartbeat *h);

// One wait for an answer. Its limit is on the time without progress, so that a slow link only takes longer.
// Heartbeats are no progress, in either direction.
struct wire_wait {
    struct load_socket *socket;
    uint32_t limit_ms;
    uint64_t progress_at_ms;
    size_t least_unsent;  // Of the bytes that the broker's host had not acknowledged.
    size_t partial;
};
struct wire_wait wire_wait_begin(struct load_socket *socket, uint32_t limit_ms);
void wire_wait_note_frame(struct wire_wait *w);  // A frame has come that is not a heartbeat.
// Writes, waits for a moment at most, and reads. `partial` is how much the caller has of an incomplete frame.
// Returns false if the time is up, which an interruption brings forward. The socket stays as it is.
bool wire_wait_step(struct wire_wait *w, size_t partial);
// Fails the socket of a wait whose time is up. Returns whether the broker's API reports an alarm, which
// the reason then names.
bool wire_wait_give_up(struct wire_wait *w, const struct address *a);
