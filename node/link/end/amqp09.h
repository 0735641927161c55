// SPDX-License-Identifier: Apache-2.0
// The state of a remote AMQP 0-9-1 end. For the amqp09*.c files only.
//
// Messages travel on one channel and declarations on another, because a refusal closes its channel.
#pragma once
#include "node/link/end/socket.h"
#include "proto/amqp09/method.h"

enum { DATA_CHANNEL = 1, TOPOLOGY_CHANNEL = 2 };
enum content_step { CONTENT_NONE, CONTENT_HEADER, CONTENT_BODY };

struct amqp09_end {
    struct end_socket socket;
    struct link_end *end;
    uint32_t expected;  // The method that continues the handshake; 0 once that is over.
    uint32_t frame_max;
    bool has_topology_channel;
    bool is_blocked, is_flow_off;
    struct buf consumer_tag;

    // The message that is arriving on the data channel.
    enum content_step step;
    bool is_return, is_redelivered;
    struct buf head;  // Its exchange, routing key and properties.
    uint64_t body_size;
    uint64_t skipped_bytes;  // What is still to come of a body that is too large.
    struct buf body;         // Unless it fits one frame.

    uint64_t tag_base;  // Deliveries on earlier incarnations of the data channel.
    // Settled deliveries that the peer has not been told of. `last` is 0 if there are none.
    struct number_range settled;
    enum link_settle settled_how;
    bool is_settled_lowest;             // No delivery before them is unsettled.
    struct number_window fingerprints;  // Of the unconfirmed publishes.
    uint64_t returns;
    uint64_t returned_through;  // No later publish is marked as returned.
};

// amqp09_messages.c
// These return false if the frame must wait.
bool amqp09_on_content_method(struct amqp09_end *a, const struct amqp_method *m);
bool amqp09_on_content_header(struct amqp09_end *a, struct span payload);
bool amqp09_on_content_body(struct amqp09_end *a, struct span payload);
void amqp09_on_confirm(struct amqp09_end *a, uint64_t number, bool is_multiple, bool is_rejected);
void amqp09_send_settled(struct amqp09_end *a);
void amqp09_settle(void *driver, struct number_range tags, enum link_settle how);
void amqp09_publish(void *driver, const struct link_message *m, uint64_t number, bool is_mandatory);
