// SPDX-License-Identifier: Apache-2.0
// Holds a connection's publishes to the quotas of its vhost and its user (node/session/admission.h).
//
// A protocol asks as soon as it can tell that the next frame begins a message. Where one frame holds the
// whole message it asks in `frame_size`, so that a blocked vhost keeps no unfinished messages in memory that
// other vhosts need. A message that has been admitted is read to its end.
//
// Thread: the worker's.
#pragma once
#include "node/connection/connection.h"
#include "node/session/admission.h"

// Whether the protocol has to look at the frame at the front of the input.
static inline bool connection_needs_admission(const struct connection *c)
{
    return c->session->admission && !c->is_admitted;
}

// Call it from `frame_size` or `frame`, if connection_needs_admission. Unless the publish is granted, the
// connection is paused, and the frame must not be handled. It is offered again when the pause ends.
enum admission_verdict connection_admit(struct connection *c, const struct admission_request *request);
// In place of that, for a frame that continues a message.
void connection_charge_frame(struct connection *c, uint64_t bytes);
// Ends such a pause of a connection that takes no more publishes, so that the peer's goodbye can be read.
void connection_cancel_admission(struct connection *c);
