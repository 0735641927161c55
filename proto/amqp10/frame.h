// SPDX-License-Identifier: Apache-2.0
// Frames and the composite types in them (OASIS AMQP 1.0, part 2, sections 2.3 and 2.7, and part 5).
//
// Thread: any. Nothing is allocated except in the caller's buffer.
#pragma once
#include "proto/amqp10/value.h"

#define AMQP10_PROTOCOL_HEADER "AMQP\0\1\0\0"
#define AMQP10_SASL_HEADER "AMQP\3\1\0\0"
enum { AMQP10_HEADER_BYTES = 8, AMQP10_FRAME_MAX_MIN = 512, AMQP10_FIELDS_MAX = 14 };

// The numeric descriptors.
enum amqp10_code {
    AMQP10_NOTHING = 0,  // A null, or an empty frame.
    AMQP10_OPEN = 0x10,
    AMQP10_BEGIN,
    AMQP10_ATTACH,
    AMQP10_FLOW,
    AMQP10_TRANSFER,
    AMQP10_DISPOSITION,
    AMQP10_DETACH,
    AMQP10_END,
    AMQP10_CLOSE,
    AMQP10_ERROR = 0x1d,
    AMQP10_RECEIVED = 0x23,
    AMQP10_ACCEPTED,
    AMQP10_REJECTED,
    AMQP10_RELEASED,
    AMQP10_MODIFIED,
    AMQP10_SOURCE,
    AMQP10_TARGET,
    AMQP10_SASL_MECHANISMS = 0x40,
    AMQP10_SASL_INIT,
    AMQP10_SASL_OUTCOME = 0x44,
    AMQP10_UNKNOWN = 0xff,  // Any other, such as those of transactions. It has no fields.
};

// The positions of the fields that are read.
enum { OPEN_CONTAINER, OPEN_HOSTNAME, OPEN_FRAME_MAX, OPEN_CHANNEL_MAX, OPEN_IDLE_MS, OPEN_PROPERTIES = 9 };
enum { BEGIN_REMOTE_CHANNEL, BEGIN_NEXT_OUTGOING, BEGIN_INCOMING_WINDOW, BEGIN_OUTGOING_WINDOW };
enum {
    ATTACH_NAME,
    ATTACH_HANDLE,
    ATTACH_IS_RECEIVER,
    ATTACH_SEND_MODE,
    ATTACH_RECEIVE_MODE,
    ATTACH_SOURCE,
    ATTACH_TARGET,
    ATTACH_UNSETTLED,
    ATTACH_DELIVERY_COUNT = 9,
    ATTACH_MESSAGE_MAX,
    ATTACH_PROPERTIES = 13,
};
enum {
    FLOW_NEXT_INCOMING,
    FLOW_INCOMING_WINDOW,
    FLOW_OUTGOING_WINDOW = 3,
    FLOW_HANDLE,
    FLOW_DELIVERY_COUNT,
    FLOW_CREDIT,
    FLOW_DRAIN = 8,
    FLOW_ECHO,
    FLOW_PROPERTIES,
};
enum {
    TRANSFER_HANDLE,
    TRANSFER_ID,
    TRANSFER_FORMAT = 3,
    TRANSFER_SETTLED,
    TRANSFER_MORE,
    TRANSFER_STATE = 7,
    TRANSFER_RESUME,
    TRANSFER_ABORTED,
};
enum { DISPOSITION_IS_RECEIVER, DISPOSITION_FIRST, DISPOSITION_LAST, DISPOSITION_SETTLED, DISPOSITION_STATE };
enum { DETACH_HANDLE, DETACH_CLOSED };
enum { MODIFIED_FAILED, MODIFIED_UNDELIVERABLE, MODIFIED_ANNOTATIONS };
enum { TERMINUS_ADDRESS, TERMINUS_DURABLE, TERMINUS_EXPIRY, TERMINUS_DYNAMIC = 4, TARGET_CAPABILITIES = 6 };
enum { SOURCE_DISTRIBUTION = 6, SOURCE_FILTER, SOURCE_CAPABILITIES = 10 };
enum { SASL_INIT_MECHANISM, SASL_INIT_RESPONSE };
enum amqp10_send_mode { AMQP10_UNSETTLED, AMQP10_SETTLED, AMQP10_MIXED };

// A described list. Its mandatory fields are present, and each field is null or has its proper type.
struct amqp10_composite {
    enum amqp10_code code;
    struct amqp10_value fields[AMQP10_FIELDS_MAX];
    struct span encoded[AMQP10_FIELDS_MAX];  // Empty where the list ends before the field.
};
// Reads one from `encoded`, which may also be empty or a null. RC_MALFORMED.
MUST_USE enum rc amqp10_composite_read(struct span encoded, struct amqp10_composite *out);
// Returns the next item of a list or map as it is encoded. It is empty at the end or if it is malformed.
struct span amqp10_next_encoded(struct amqp10_items *items, struct amqp10_value *out);

static inline bool amqp10_has(const struct amqp10_composite *c, int field)
{
    return c->fields[field].type != AMQP10_NULL;
}

// A boolean or an integer of up to 32 bits. It is 0 if the field is null.
static inline uint32_t amqp10_uint(const struct amqp10_composite *c, int field)
{
    return (uint32_t)c->fields[field].number;
}

struct amqp10_frame {
    uint32_t size;  // 0: the input does not hold a whole frame yet.
    uint16_t channel;
    bool is_sasl;
    struct amqp10_composite body;
    struct span payload;
};
// Reads only the header of the frame at the start of `input`, which has at least AMQP10_HEADER_BYTES. Returns
// the frame's size, or 0 if the header is wrong or the size is above `size_max`.
uint32_t amqp10_frame_size(struct span input, uint32_t size_max);
// Reads the frame at the start of `input`. RC_INVALID: its header is wrong, or its size is above `size_max`.
// RC_MALFORMED: its body does not decode.
MUST_USE enum rc amqp10_frame_read(struct span input, uint32_t size_max, struct amqp10_frame *out);

// Writes a described list, field by field.
struct amqp10_writer {
    struct buf *to;
    size_t frame_at, list_at;
    uint32_t count;
};
struct amqp10_writer amqp10_composite_begin(struct buf *to, enum amqp10_code code);
void amqp10_composite_end(struct amqp10_writer *w);
// The same with a frame around it. amqp10_frame_end returns the size of the frame.
struct amqp10_writer amqp10_frame_begin(struct buf *to, uint16_t channel, enum amqp10_code code);
size_t amqp10_frame_end(struct amqp10_writer *w, struct span payload);
// The same for a caller that sends the payload's bytes behind the buffer's itself.
void amqp10_frame_end_before(struct amqp10_writer *w, size_t payload_len);
void amqp10_put_empty_frame(struct buf *to);

// Counts a field, which the caller then writes to the buffer that is returned.
struct buf *amqp10_field(struct amqp10_writer *w);
void amqp10_add_nulls(struct amqp10_writer *w, uint32_t count);
void amqp10_add_flag(struct amqp10_writer *w, bool is_set);
void amqp10_add_number(struct amqp10_writer *w, enum amqp10_type type, uint64_t number);
void amqp10_add_encoded(struct amqp10_writer *w, struct span encoded);       // Empty: a null.
void amqp10_add_symbols(struct amqp10_writer *w, const char *const *names);  // An array, up to a NULL.
// An error, or a null if `condition` is NULL.
void amqp10_add_error(struct amqp10_writer *w, const char *condition, const char *description);
// The same with an encoded map as its `info`, unless that is empty.
void amqp10_add_error_with(struct amqp10_writer *w, const char *condition, const char *description,
                           struct span info);
// Writes a string. If `text` is not UTF-8, its bytes outside ASCII become question marks.
void amqp10_put_text(struct buf *to, struct span text);
