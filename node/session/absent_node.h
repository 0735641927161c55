// SPDX-License-Identifier: Apache-2.0
// Whether a request should wait for the node of a durable classic queue (docs/reference/classic-queues.md).
//
// A node that has crashed is expected back soon, and one that was stopped on purpose is not. To tell them
// apart, a node announces its orderly stop. If that packet is lost, requests wait as after a crash.
// Thread: the worker's.
#pragma once
#include "node/session/courier.h"

struct broker_queue;

// True if the queue lives on one node only, and that node is out of reach without having announced a stop.
bool absent_node_is_expected(struct session *session, struct span queue);
// Tells all other nodes that this one is stopping. One worker calls it, once it has loaded the metadata.
void absent_node_announce_stop(struct session_service *s);
bool absent_node_has_announced(const struct session_service *s);
// Whether the notice waits for the session lane to a node that this one has only just reached.
bool absent_node_is_announcing(struct session_service *s);
void absent_node_note_connection(struct session_service *s, uint32_t node_id);  // It is told again.
void absent_node_note_end(struct session_service *s, uint32_t node_id);         // Its process has ended.
void absent_node_note_stop(struct session_service *s, uint32_t node_id, uint64_t incarnation);
// Whether a node has announced its stop and has not started since, or has been down since this one started.
bool absent_node_is_any_stopped(struct session_service *s);
// Whether the queue is unavailable because of such nodes, or is about to be.
enum queue_absence {
    QUEUE_NOT_STOPPED,
    QUEUE_STOPPED_LATELY,    // One of those nodes has been gone for less than `stopped_queue_wait_ns`.
    QUEUE_STOPPED_FOR_LONG,  // Nobody waits for it any more.
};
enum queue_absence absent_node_queue_absence(struct session_service *s, const struct broker_queue *q);
// The courier's packet NODE_STOPPING.
void absent_node_receive(struct session_service *s, const Cluster__CourierHead *head);
