// SPDX-License-Identifier: Apache-2.0
// The state of a remote AMQP 0-9-1 end. For the amqp09*.c files only.
//
// Messages travel on one channel and declarations on another, because a refusal closes its channel.
#pragma once
#include "node/link/end/socket.h"
#include "proto/amqp09/method.h"

enum { DATA_CHANNEL = 1, TOPOLOGY_CHANNEL = 2 };
// Each step of the handshake waits for one method, and leads to the next.
enum amqp09_stage { AWAIT_START, AWAIT_TUNE, AWAIT_OPEN_OK, AWAIT_CHANNEL, IS_OPEN };
// What comes next on the data channel.
enum content_step {
    CONTENT_NONE,  // A method.
    CONTENT_HEADER,
    CONTENT_BODY,
    CONTENT_SKIPPED,  // The rest of a body that is too large.
};

struct amqp09_end {
    struct end_socket socket;
    struct link_end *end;
    enum amqp09_stage stage;
    uint32_t frame_max;
    bool has_topology_channel;
    bool is_watching;  // That channel has the consumer of LINK_WATCH.
    bool has_tried;    // It has had a message for LINK_QUEUE_TRY, whose content is passed over.
    bool is_blocked, is_flow_off;
    struct buf consumer_tag;

    // The message that is arriving on the data channel.
    enum content_step step;
    bool is_return, is_redelivered;
    struct buf head;     // Its exchange, routing key and properties.
    uint64_t body_left;  // The bytes that are still to come.
    struct buf body;     // Unless it fits one frame.

    uint64_t tag_base;  // Deliveries on earlier incarnations of the data channel.
    // Settled deliveries that the peer has not been told of. `last` is 0 if there are none.
    struct number_range settled;
    enum link_settle settled_how;
    bool is_settled_lowest;             // No delivery before them is unsettled.
    struct number_window fingerprints;  // Of the unconfirmed publishes.
    uint64_t returns;
    size_t largest_publish;     // No returned body can be larger.
    uint64_t returned_through;  // No later publish is marked as returned.
};

// amqp09_messages.c
void amqp09_drop_content(struct amqp09_end *a);
// These return false if the frame must wait.
bool amqp09_on_content_method(struct amqp09_end *a, const struct amqp_method *m);
bool amqp09_on_content_header(struct amqp09_end *a, struct span payload);
bool amqp09_on_content_body(struct amqp09_end *a, struct span payload);
void amqp09_on_confirm(struct amqp09_end *a, uint64_t number, bool is_multiple, bool is_rejected);
void amqp09_send_settled(struct amqp09_end *a);
void amqp09_settle(void *driver, struct number_range tags, enum link_settle how);
void amqp09_publish(void *driver, const struct link_message *m, uint64_t number, bool is_mandatory);
