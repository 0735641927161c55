// SPDX-License-Identifier: Apache-2.0
// The sections of an AMQP 1.0 message (OASIS AMQP 1.0, part 3, section 3.2).
//
// Thread: any. Nothing is allocated except in the caller's buffer.
#pragma once
#include "proto/amqp10/value.h"

// The values are the numeric descriptors.
enum amqp10_section {
    AMQP10_HEADER = 0x70,
    AMQP10_DELIVERY_ANNOTATIONS,
    AMQP10_MESSAGE_ANNOTATIONS,
    AMQP10_PROPERTIES,
    AMQP10_APPLICATION_PROPERTIES,
    AMQP10_DATA,
    AMQP10_SEQUENCE,
    AMQP10_VALUE,
    AMQP10_FOOTER,
};

enum amqp10_header_field {
    AMQP10_DURABLE,
    AMQP10_PRIORITY,
    AMQP10_TTL,
    AMQP10_FIRST_ACQUIRER,
    AMQP10_DELIVERY_COUNT,
    AMQP10_HEADER_FIELDS,
};

// The two fields behind the group id have no counterpart in AMQP 0-9-1 and are left out.
enum amqp10_property_field {
    AMQP10_MESSAGE_ID,
    AMQP10_USER_ID,
    AMQP10_TO,
    AMQP10_SUBJECT,
    AMQP10_REPLY_TO,
    AMQP10_CORRELATION_ID,
    AMQP10_CONTENT_TYPE,
    AMQP10_CONTENT_ENCODING,
    AMQP10_ABSOLUTE_EXPIRY_TIME,
    AMQP10_CREATION_TIME,
    AMQP10_GROUP_ID,
    AMQP10_PROPERTY_FIELDS,
};

// A section that is absent is null.
struct amqp10_sections {
    struct amqp10_value header, properties;                   // Lists.
    struct amqp10_value annotations, application_properties;  // Maps.
    struct span bare;      // The encoded sections from the properties on, which no intermediary may change.
    struct span body;      // The encoded body sections and the footer; empty if there is no body.
    uint32_t data_count;   // How many data sections the body has; 0 if it is a value or a sequence.
    struct span data;      // The content of the first data section.
    bool is_out_of_order;  // Or a section is repeated that may not be. The last one counts then.
};

// Returns RC_MALFORMED unless `message` is a series of sections with the right types.
MUST_USE enum rc amqp10_sections_read(struct span message, struct amqp10_sections *out);
// Returns false only if amqp10_sections_read would find no message annotations. It is several times as fast.
bool amqp10_sections_may_have_annotations(struct span message);
// Appends the contents of all data sections.
void amqp10_sections_join_data(const struct amqp10_sections *sections, struct buf *to);

// Fills `fields` with the first `count` items of a list, and with nulls where it has fewer.
void amqp10_fields_read(const struct amqp10_value *list, struct amqp10_value *fields, uint32_t count);
// Writes a section that is a list, without its trailing nulls. If all fields are null, it writes nothing.
void amqp10_fields_put(struct buf *b, enum amqp10_section section, const struct amqp10_value *fields,
                       uint32_t count);
