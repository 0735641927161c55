// SPDX-License-Identifier: Apache-2.0
// What a queue or a stream may do while its vhost is a standby, or hands over to one. The role follows from
// the vhost's state (node/broker/vhost_state.h), and any role can follow any other.
#pragma once

// The values are stored in logs.
enum queue_role {
    QUEUE_SERVING,
    // It takes publishes and delivers, but sends no new dead letters. All queues pass through this role on
    // their way into and out of the next two, so that no dead letter meets a passive queue.
    QUEUE_SETTLING,
    // Passive on a primary: it takes, delivers, expires and auto-deletes nothing. It can still be read.
    QUEUE_FROZEN,
    // Passive on a standby: the same, but it takes the link's writes. Leaving this role is its promotion.
    QUEUE_COPY,
};
