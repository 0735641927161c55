// SPDX-License-Identifier: Apache-2.0
// The annotation x-opt-warren-original, in which a stream keeps what the conversion to AMQP 1.0 would drop or
// change (docs/internals/formats.md). Pure, and internal to the files of this folder.
//
// Its value is a string in base64, because some client libraries of the stream protocol fail on any message
// that has a binary, list or map among its annotations.
#pragma once
#include "node/message/message.h"
#include "proto/amqp10/value.h"

struct original {
    uint8_t encoding;
    struct span own_header;  // For AMQP 0-9-1, the raw properties.
    bool has_body;           // Otherwise the body is the message's data section.
    struct span body;
};

// Appends the annotation's value, encoded. `rules` decide between text and the binary of earlier releases.
void original_put(struct buf *to, const struct original *original, enum message_stream_rules rules);
// Reads the annotation's value, which may be anything. The result may point into `storage`, which is
// overwritten.
bool original_read(const struct amqp10_value *value, struct buf *storage, struct original *out);
// The same for the checked properties of a message that was published in AMQP 0-9-1.
bool original_read_properties(const struct amqp10_value *value, struct buf *storage,
                              struct content_properties *out);

// Whether an AMQP 0-9-1 consumer of a stream would get other properties than these without the annotation.
// The header x-stream-offset, and the delivery mode 1 of a message that had none, do not count.
bool original_is_needed(const struct content_properties *p);

// stream_form.c. Whether a message from outside is exactly what a stream stores for the AMQP 0-9-1 properties
// in its annotation. That then claims nothing which the rest of the message contradicts.
bool original_is_proved(struct span stored);
