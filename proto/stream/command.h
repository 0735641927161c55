// SPDX-License-Identifier: Apache-2.0
// Decodes the frames that a client sends. A frame is checked completely before any of it is used, and every
// span points into the frame.
//
// Thread: any. Nothing is allocated except in the caller's buffer.
#pragma once
#include "proto/stream/frame.h"
#include "proto/stream_entry.h"

enum stream_offset_type {
    STREAM_OFFSET_NONE,  // Only in the answer to ConsumerUpdate: start where the subscription said.
    STREAM_OFFSET_FIRST,
    STREAM_OFFSET_LAST,
    STREAM_OFFSET_NEXT,
    STREAM_OFFSET_ABSOLUTE,
    STREAM_OFFSET_TIMESTAMP,
};

// The elements of an array or a map, still encoded. Read them with stream_frame_read_string; a map
// alternates between keys and values.
struct stream_items {
    struct span bytes;
    uint32_t count;
};

// Which fields a command uses is listed in the table of command.c. The others are zero.
struct stream_command {
    enum stream_key key;  // Without the response bit.
    uint16_t version;
    bool is_response;
    uint32_t correlation;
    uint8_t id;             // Of a publisher or a subscription.
    uint16_t code;          // Close, and responses.
    uint16_t credit;        // In chunks.
    struct span name;       // A stream, super stream, vhost or SASL mechanism.
    struct span reference;  // A publisher's or consumer's name, a routing key or a reason for closing.
    struct span opaque;     // The SASL response.
    enum stream_offset_type offset_type;
    uint64_t offset;  // With STREAM_OFFSET_TIMESTAMP, signed milliseconds since 1970.
    uint32_t frame_max, heartbeat_s;
    struct stream_items properties;    // A map of strings.
    struct stream_items names;         // Streams or partitions.
    struct stream_items binding_keys;  // Strings.
    struct stream_items versions;      // Three 16-bit numbers each: key, lowest and highest version.
    struct stream_items messages;      // See stream_command_next_message.
};

// `frame` is what follows the size field. Returns RC_UNSUPPORTED for a key or version that no client may
// send, and RC_MALFORMED if the body is too short or too long.
MUST_USE enum rc stream_command_decode(struct span frame, struct stream_command *out);

// Finds a key in a map. If the key is repeated, its last value counts.
bool stream_items_find(const struct stream_items *map, const char *key, struct span *value);
// Appends a map as the entries of an AMQP 0-9-1 field table, which is how listings take it. Keys that are too
// long for a table are left out.
void stream_items_put_table(const struct stream_items *map, struct buf *table);

struct stream_wire_message {
    uint64_t publishing_id;
    struct span filter;
    bool has_filter;
    struct stream_wire_entry entry;
};

// Reads one message of a Publish frame of that version. Returns false if it is cut short.
static inline bool stream_command_next_message(struct reader *r, uint16_t version,
                                               struct stream_wire_message *out)
{
    out->publishing_id = reader_u64be(r);
    const uint16_t filter_len = version >= 2 ? reader_u16be(r) : UINT16_MAX;
    out->has_filter = filter_len != UINT16_MAX;
    out->filter = reader_span(r, out->has_filter ? filter_len : 0);
    return stream_entry_read(r, &out->entry);
}
