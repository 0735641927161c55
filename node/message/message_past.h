// SPDX-License-Identifier: Apache-2.0
// What happened to a message in another broker, before it was imported. Pure, like message.h.
#pragma once
#include "node/base/buf.h"

struct message_past {
    struct span death_headers;  // A checked field table. Its x-death, if it has one, goes on counting.
    bool may_be_republished;    // A client may have written that header, so its deaths make no cycle.
    bool was_delivered;         // A consumer may have had the message. That counts as no failure.
};

// Appends the message's annotations. Most messages need none.
void message_record_past(const struct message_past *past, struct buf *annotations);
