// SPDX-License-Identifier: Apache-2.0
// How a standby's link reaches the management layer of its primary.
//
// The link logs in as an AMQP 0-9-1 client with the capability below, and opens the vhost. It opens no
// channel. Body frames on channel 0 then carry a stream of bytes in each direction. Unlike messages, they
// pass while the vhost is closed, over its quota or under an alarm.
//
// Thread: the session's worker.
#pragma once
#include "node/session/session.h"

#define STANDBY_CAPABILITY "warren.standby"

struct standby_caller;
typedef void standby_send_fn(struct session *session, struct span bytes);

struct standby_port {
    // `send` is never called from inside these functions, or after `close`.
    struct standby_caller *(*open)(struct session *session, standby_send_fn *send);
    // Returns NULL, or the reason for which the connection must be closed.
    const char *(*input)(struct standby_caller *c, struct span bytes);
    void (*close)(struct standby_caller *c);
};
