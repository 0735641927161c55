// SPDX-License-Identifier: Apache-2.0
// The state of a remote AMQP 1.0 end (OASIS AMQP 1.0, parts 2 and 5). For the amqp10*.c files only.
//
// It has one session, with at most one receiving link, and one link that sends or watches a stream.
#pragma once
#include "node/link/end/socket.h"
#include "proto/amqp10/frame.h"

// The steps follow each other in this order. Without SASL, the first three are left out.
enum amqp10_step {
    AWAIT_SASL_HEADER,
    AWAIT_MECHANISMS,
    AWAIT_OUTCOME,
    AWAIT_HEADER,
    AWAIT_OPEN,
    AWAIT_BEGIN,
    IS_BEGUN,
    IS_CLOSING,  // The frames that wait for credit go first.
    HAS_SENT_CLOSE,
};

enum amqp10_receiver_state {
    RECEIVER_IDLE,  // It is given no credit.
    RECEIVER_RECEIVING,
    RECEIVER_DETACHING,  // The peer's detach must come before the next receiver is attached.
};

struct amqp10_terminus {
    bool is_attached;  // The peer has answered our attach.
    uint32_t handle, peer_handle;
    uint32_t delivery_count, credit;
};

struct amqp10_end {
    struct end_socket socket;
    struct link_end *end;
    enum amqp10_step step;
    uint32_t frame_max;  // The peer's.
    uint32_t idle_ms;    // The silence that we allow.
    uint32_t next_incoming, next_outgoing, peer_window;

    struct amqp10_terminus receiver;
    enum amqp10_receiver_state receiver_state;
    uint16_t prefetch;
    uint32_t id_offset;  // A delivery's id is its tag plus this.
    bool is_in_message;
    struct buf message;           // Unless it fits one frame.
    struct number_range settled;  // Not yet sent. `last` is 0 if there are none.
    enum link_settle settled_how;

    struct amqp10_terminus watcher;  // Of LINK_WATCH. It gets no credit, and has the sender's handle.

    struct amqp10_terminus sender;
    uint64_t message_max;  // The peer's; 0: no limit.
    struct buf sections;   // As given to LINK_ATTACH_TARGET.
    struct buf held;  // Frames without credit or window, each behind a byte that is 1 if it starts a message.
    size_t held_sent;
};

// amqp10.c
void amqp10_end_move(struct amqp10_end *a, enum amqp10_step next);

// amqp10_messages.c
bool amqp10_end_on_transfer(struct amqp10_end *a, const struct amqp10_frame *f);  // False: it must wait.
void amqp10_end_on_disposition(struct amqp10_end *a, const struct amqp10_composite *d);
void amqp10_end_on_flow(struct amqp10_end *a, const struct amqp10_composite *f);
void amqp10_end_send_flow(struct amqp10_end *a, const struct amqp10_terminus *t, bool wants_echo);
// Sends the dispositions, the credit and the held frames that are due.
void amqp10_end_flush(struct amqp10_end *a);
void amqp10_end_settle(void *driver, struct number_range tags, enum link_settle how);
void amqp10_end_publish(void *driver, const struct link_message *m, uint64_t number, bool is_mandatory);
