// SPDX-License-Identifier: Apache-2.0
// RabbitMQ does not say in which protocol a message was published. But its conversion from AMQP 0-9-1
// (docs/reference/conversion.md) writes only a part of what AMQP 1.0 can express. A message with anything
// else was published in AMQP 1.0. Any other loses nothing as AMQP 0-9-1, whichever protocol it came from.
#pragma once
#include "node/mgmt/messages/load_record.h"
#include "node/tools/migrate/queues/repeats.h"
#include "proto/amqp10/sections.h"

enum origin {
    ORIGIN_AMQP09,
    ORIGIN_AMQP10,
    ORIGIN_AMQP10_OR_MQTT,  // Only its form in AMQP 0-9-1 tells, through origin_is_amqp10.
};

// What a delivery in AMQP 1.0 tells about its message.
struct origin_note {
    enum origin origin;
    bool is_first;                // No consumer had it before.
    bool has_ttl;                 // It has a time to live of its own.
    int64_t failures;             // Deliveries that count towards a limit before RabbitMQ 4.3.
    uint32_t data_crc, body_crc;  // The body in AMQP 0-9-1 is the joined data, or the encoded body sections.
};

struct origin_note origin_note_of(struct span delivered);
// Whether the message that has this form in AMQP 0-9-1 must move in AMQP 1.0.
bool origin_is_amqp10(enum origin origin, struct span amqp09_properties);
// Whether a header has a decimal at any depth. Such a message was published in AMQP 0-9-1, and RabbitMQ may
// fail to send it in AMQP 1.0.
bool origin_has_decimal(struct span amqp09_properties);
// Returns false if their routes, their ids, or a header with a text or an integer show that these are two
// messages.
bool origin_forms_agree(struct span delivered, const struct load_record *amqp09);
// Appends the delivery without its body. The functions about forms accept that in its place.
void origin_put_outline(struct buf *to, struct span delivered);
// A stricter form of origin_forms_agree: each form must also have the other's ids and plain headers. A
// broker's plugin can add a header to one form only, so false is a sign of two messages and no proof.
bool origin_forms_match(struct span delivered, const struct load_record *amqp09);
// Whether Warren may have the delivery's body already.
bool origin_is_repeat(struct span delivered, const struct repeats *repeats);

// Turns a delivery back into what was published. The record points into `delivered` and into `storage`,
// which is overwritten. It has the route that the annotations named, and the header of an AMQP 1.0 message.
struct load_record origin_as_published(struct span delivered, struct buf *storage);
