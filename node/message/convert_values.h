// SPDX-License-Identifier: Apache-2.0
// Converts header values between AMQP 0-9-1 field tables and the AMQP 1.0 type system. Internal to the
// convert_*.c files and stream_form.c.
#pragma once
#include "node/message/convert.h"
#include "proto/amqp09/table.h"
#include "proto/amqp10/value.h"

enum { CONVERT_SHORT_STRING_MAX = 255, CONVERT_MS_PER_S = 1000 };

#define CONVERT_QUEUE_ADDRESS "/queues/"
#define CONVERT_UUID_URN "urn:uuid:"
#define CONVERT_ORIGINAL "x-opt-warren-original"  // See stream_form.c.
#define CONVERT_ENCODED_TYPE "amqp-1.0"           // The type of a message whose body is AMQP 1.0 sections.

// Whether the text form of a uuid has a dash before this byte (RFC 4122).
static inline bool convert_uuid_has_dash_before(size_t byte)
{
    return byte == 4 || byte == 6 || byte == 8 || byte == 10;
}

// Reads two hexadecimal digits.
bool convert_read_hex_byte(struct reader *r, uint8_t *out);
// Whether the bytes are UTF-8 without a NUL.
bool convert_is_text(struct span bytes);

// `value` must come from a checked table.
void convert_put_amqp10_value(struct buf *to, const struct table_value *value);
// Appends a table entry. An entry that a table cannot hold is left out.
void convert_put_table_entry(struct buf *to, struct span key, const struct amqp10_value *value);

// Appends the annotation x-opt-deaths, key and value, for an x-death header. Returns false, and appends
// nothing, if the header does not have the form that the broker gives it.
bool convert_put_amqp10_deaths(struct buf *to, const struct table_value *deaths);
// Appends the table entry x-death for the annotation x-opt-deaths.
void convert_put_table_deaths(struct buf *to, const struct amqp10_value *deaths);

// Reads a decimal number that fits 32 bits, such as the expiration property. Returns null for anything else.
struct amqp10_value convert_parse_uint(struct span text);

// convert_to_amqp10.c. Appends the annotation for a header, key and value. Returns false if it gets none.
bool convert_put_header_annotation(struct buf *to, struct span key, const struct table_value *value);
// Appends the annotations x-routing-key and x-exchange, and returns their number.
uint32_t convert_put_route_annotations(struct buf *to, const struct convert_message *m);
