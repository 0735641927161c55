// SPDX-License-Identifier: Apache-2.0
// The text forms of AMQP 1.0's uuids and addresses (convert_values.h).
#include "node/base/percent.h"
#include "node/message/convert_values.h"

#define UUID_URN "urn:uuid:"
enum { UUID_TEXT_BYTES = 36 };

static bool read_hex_byte(struct reader *r, uint8_t *out)
{
    const uint8_t high = reader_u8(r);
    return percent_hex_pair(high, reader_u8(r), out);
}

// RFC 4122, section 3.
static bool has_dash_before(size_t byte)
{
    return byte == 4 || byte == 6 || byte == 8 || byte == 10;
}

struct amqp10_value convert_read_id(struct span id, enum amqp10_type type, uint8_t uuid[CONVERT_UUID_BYTES])
{
    if (id.len != strlen(UUID_URN) + UUID_TEXT_BYTES || !span_starts_with(id, UUID_URN)) {
        return amqp10_bytes(type, id);
    }
    struct reader r = reader_of(id);
    reader_take(&r, strlen(UUID_URN));
    for (size_t i = 0; i < CONVERT_UUID_BYTES; i++) {
        if ((has_dash_before(i) && reader_u8(&r) != '-') || !read_hex_byte(&r, &uuid[i])) {
            return amqp10_bytes(type, id);
        }
    }
    return amqp10_bytes(AMQP10_UUID, span_of(uuid, CONVERT_UUID_BYTES));
}

void convert_put_uuid_urn(struct buf *to, struct span uuid)
{
    buf_span_bytes(to, span_str(UUID_URN));
    for (size_t i = 0; i < uuid.len; i++) {
        buf_printf(to, "%s%02x", has_dash_before(i) ? "-" : "", uuid.ptr[i]);
    }
}

bool convert_read_address_part(struct reader *r, struct buf *to)
{
    for (size_t len = 0; reader_left(r) > 0; len++) {
        uint8_t byte = reader_u8(r);
        if (byte == '/') {
            break;
        }
        if ((byte == '%' && !read_hex_byte(r, &byte)) || len == CONVERT_SHORT_STRING_MAX) {
            return false;
        }
        buf_u8(to, byte);
    }
    return true;
}
