// SPDX-License-Identifier: Apache-2.0
// The state of an end in this cluster. For the local*.c files only.
//
// It is a session like a client's, so it is listed, limited, checked and closed like one.
#pragma once
#include "node/base/gate.h"
#include "node/link/end/driver.h"
#include "node/session/admission.h"
#include "node/session/publisher.h"
#include "node/session/subscription.h"
#include "node/session/topology.h"

// A local end counts its messages with those of AMQP 0-9-1, the first protocol, as RabbitMQ's does.
#define LOCAL_METRICS ((enum metrics_protocol)0)

// A cancelled consumer stays until its deliveries are settled.
struct local_consumer {
    struct local_end *owner;
    struct subscription subscription;
    uint64_t first_tag, last_tag;  // Of its deliveries; both are 0 before the first.
    uint64_t first_number;         // The queue's number for the delivery with `first_tag`.
    uint64_t unsettled;
    bool is_cancelled;
};

struct local_end {
    struct link_end *end;
    struct session session;
    struct topology_call call;
    struct buf queue_name;  // Of the queue that is being declared.
    struct buf client_properties;
    bool has_begun;

    struct map consumers;           // struct local_consumer, by its address
    struct local_consumer *active;  // The one that is not cancelled, or NULL.
    struct publisher *publisher;
    struct number_set unroutable;  // Mandatory publishes without a route, until the publisher confirms them.
    bool is_full, trusts_user_id;
    uint64_t refused;  // The first publish that was refused, or 0. Nothing behind it is sent.
    struct session_error refusal;

    struct list waiting;  // The publishes that wait for a barrier, oldest first.
    uint64_t waiting_bytes;
    struct gate *gate;
    struct gate_wait route_wait;
};

// The arguments of local_publish.
struct local_publish {
    struct link_message message;
    uint64_t number;
    struct rate_payment paid;  // What it was charged to the rates before it waited.
    bool is_mandatory;
};

// local_waiting.c
void local_waiting_add(struct local_end *l, const struct local_publish *p, uint64_t barrier);  // Copies it.
bool local_waiting_is_full(const struct local_end *l);
void local_waiting_run(struct local_end *l);  // Sends those whose barrier has passed.
void local_waiting_deinit(struct local_end *l);

// local_messages.c
void local_consume(struct local_end *l, const struct broker_queue *q, const struct link_request *r);
void local_cancel(struct local_end *l);
void local_check_access(struct local_end *l);
// Fails the end for a refused publish once all earlier ones have their outcome. Their source would otherwise
// deliver them again in each attempt.
void local_report_refusal(struct local_end *l);
void local_messages_deinit(struct local_end *l);
void local_settle(void *driver, struct number_range tags, enum link_settle how);
void local_pause_changed(void *driver);
void local_publish(void *driver, const struct link_message *m, uint64_t number, bool is_mandatory);
void local_send(struct local_end *l, const struct local_publish *p);  // Routes it now, or fails the end.
enum link_pressure local_pressure(const void *driver);
