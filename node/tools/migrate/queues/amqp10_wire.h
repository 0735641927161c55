// SPDX-License-Identifier: Apache-2.0
// A blocking AMQP 1.0 connection to one vhost of the other broker. It has one session with at most one link.
//
// The first failure closes the connection and is kept in `failure`, and every later call then does nothing.
#pragma once
#include "node/tools/migrate/address.h"
#include "node/tools/migrate/wire_wait.h"
#include "node/tools/perf/load_socket.h"
#include "proto/amqp10/frame.h"

#define AMQP10_WIRE_SUFFIX " (AMQP 1.0)"  // It follows the address's name in that of this connection.

struct amqp10_wire {
    const struct address *address;
    char *vhost;
    struct load_socket socket;
    struct wire_heartbeat heartbeat;
    struct read_ahead ahead;
    size_t used;  // The bytes of the socket's input that have been handled.
    char failure[400];
    bool has_broker_crashed;  // The failure is an internal error of the broker.
    bool has_alarm;           // The failure is a wait in vain for a broker with an alarm.
    enum amqp10_code awaited;
    uint32_t frame_max;
    uint16_t channel, channel_max;
    uint32_t next_incoming, next_outgoing, peer_window;  // Of the session, in frames.
    uint32_t next_id;                                    // Of the deliveries that we send.

    bool is_attached, is_receiver;
    uint32_t delivery_count, credit;
    uint32_t incoming_id;
    struct buf message;   // What has arrived of the next delivery.
    bool has_message;     // It is whole.
    uint32_t first_id;    // Of those that this link has sent.
    struct buf outcomes;  // For each of them an enum amqp10_code, which is AMQP10_NOTHING until it is known.
    size_t unsettled;
};

struct amqp10_wire *amqp10_wire_open(const struct address *a, const char *vhost);
void amqp10_wire_close(struct amqp10_wire *w);  // Accepts NULL.
// Asks the broker whether the connection still works.
bool amqp10_wire_is_alive(struct amqp10_wire *w);

// The link leads from the queue, or to the exchange with this routing key.
void amqp10_wire_attach_receiver(struct amqp10_wire *w, const char *queue);
void amqp10_wire_attach_sender(struct amqp10_wire *w, struct span exchange, struct span routing_key);
// Returns once the broker has handled all earlier outcomes. It does nothing without a link.
void amqp10_wire_detach(struct amqp10_wire *w);

// Asks for up to `count` messages of those that are ready now. amqp10_wire_receive gives them, and then
// returns false. A message is valid until the next call.
void amqp10_wire_request(struct amqp10_wire *w, uint32_t count);
bool amqp10_wire_receive(struct amqp10_wire *w, uint32_t *id, struct span *message);
// `outcome` is AMQP10_ACCEPTED or AMQP10_RELEASED. The range may include deliveries that are settled.
void amqp10_wire_settle(struct amqp10_wire *w, uint32_t first, uint32_t last, enum amqp10_code outcome);

void amqp10_wire_send(struct amqp10_wire *w, struct span message);
void amqp10_wire_await_outcomes(struct amqp10_wire *w);
