// SPDX-License-Identifier: Apache-2.0
// The outbound socket of a remote end: name resolution, TCP, TLS, buffers and heartbeats. Every failure goes
// to end_fail. For the files of node/link/end only.
#pragma once
#include "consensus/peer/lookup.h"
#include "node/base/transport.h"
#include "node/link/end/driver.h"

enum { SOCKET_FRAME_MAX = 128 << 10 };  // The largest frame that a peer is allowed to send.

struct end_socket;

struct socket_wire {
    // Handles the frame at the start of `input`, and returns its size. Returns 0 if it is not whole, or must
    // wait; in that case it sets `is_held`, and the frame is offered again after end_socket_resume.
    size_t (*frame)(struct end_socket *s, struct span input);
    void (*before_write)(struct end_socket *s);  // Appends what the driver has gathered during the turn.
    void (*put_heartbeat)(struct buf *to);
};

enum socket_step {
    SOCKET_LOADING_TLS,
    SOCKET_RESOLVING,
    SOCKET_CONNECTING,
    SOCKET_HANDSHAKING,
    SOCKET_READY
};

// Embedded in a driver, which appends to `out` at any time, and then calls end_wake.
struct end_socket {
    struct link_end *end;
    const struct socket_wire *wire;
    enum socket_step step;
    struct tls_job *tls_job;  // While it is loading.
    struct tls_context *tls;
    int lookup_fd;  // -1 unless it is resolving.
    struct lookup_answer addresses;
    uint32_t addresses_tried;
    struct transport transport;
    struct uv_poll_s *poll;
    int polled;

    struct buf in, out;
    size_t out_sent;      // Of `out`.
    size_t largest_send;  // The largest message so far, which `out` must be able to hold.
    uint64_t in_charged, out_charged, partial_charged;
    bool is_held, is_resumed;
    bool is_starved;  // It is held until there is memory for a large message.

    // A heartbeat is sent after `send_ns` without output, and the end fails after `silence_ns` without input.
    // 0 turns either off.
    uint64_t send_ns, silence_ns;
    uint64_t sent_at, received_at, trimmed_at;
    uint64_t partial_until;  // A large message must be whole by then.
};

void end_socket_start(struct end_socket *s, struct link_end *end, const struct socket_wire *wire);
void end_socket_deinit(struct end_socket *s);
// Handles input that has waited, writes the output, and returns the time of the next call.
uint64_t end_socket_run(struct end_socket *s, uint64_t now_ns);
void end_socket_resume(struct end_socket *s);
bool end_socket_is_full(const struct end_socket *s);

// Charges a message that arrives in several frames. If memory is short it returns false and holds the input.
bool end_socket_reserve(struct end_socket *s, uint64_t bytes);
void end_socket_release(struct end_socket *s);

// ---- between socket.c and dial.c ----

void dial_begin(struct end_socket *s);
void dial_step(struct end_socket *s);  // The descriptor is ready.
void dial_deinit(struct end_socket *s);
void socket_watch(struct end_socket *s, int fd, int events);
void socket_unwatch(struct end_socket *s);  // It must precede closing the descriptor.
// Fails the end with the reason for which the transport has ended.
void socket_fail(struct end_socket *s);
