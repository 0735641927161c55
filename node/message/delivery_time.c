// SPDX-License-Identifier: Apache-2.0
#include "node/message/delivery_time.h"
#include "node/base/decimal.h"
#include "node/base/units.h"
#include "proto/amqp10/sections.h"
#include <math.h>

static int64_t clamp_ms(int64_t ms)
{
    if (ms < 0) {
        return 0;
    }
    return ms < MESSAGE_MS_MAX ? ms : MESSAGE_MS_MAX;
}

static bool read_real(double value, int64_t *out)
{
    if (value > (double)MESSAGE_MS_MAX) {
        *out = MESSAGE_MS_MAX;
    } else if (value > 0) {
        const int64_t whole = (int64_t)value;
        *out = whole + ((double)whole < value);
    }
    return !isnan(value);
}

static bool read_number(const struct table_value *v, int64_t *out)
{
    switch (v->type) {
    case TABLE_VOID:
        return true;
    case TABLE_STRING:
        return decimal_parse_signed_capped(v->bytes, MESSAGE_MS_MAX, out);
    case TABLE_F32:
        return read_real(v->f32, out);
    case TABLE_F64:
        return read_real(v->f64, out);
    case TABLE_DECIMAL: {
        double divisor = 1;
        for (int i = 0; i < v->decimal.scale; i++) {
            divisor *= 10;
        }
        return read_real((int32_t)v->decimal.digits / divisor, out);
    }
    default:
        return table_value_integer(v, out);
    }
}

bool message_read_ms(const struct table_value *v, int64_t *out)
{
    int64_t ms = 0;
    const bool is_number = read_number(v, &ms);
    *out = is_number ? clamp_ms(ms) : 0;
    return is_number;
}

bool message_read_delivery_time(struct span header, struct span body, int64_t *out)
{
    *out = 0;
    struct table_value v;
    if (header.len < strlen(MESSAGE_DELIVERY_TIME) ||
        !table_find(message_headers_of(header), MESSAGE_DELIVERY_TIME, &v)) {
        return true;
    }
    // The header has a timestamp only to the second, and may stand for an application property.
    struct amqp10_sections sections;
    if (message_encoding_of(header) == MESSAGE_AMQP10 && amqp10_sections_read(body, &sections) == RC_OK) {
        const struct amqp10_value annotation = amqp10_find(&sections.annotations, MESSAGE_DELIVERY_TIME);
        if (annotation.type == AMQP10_NULL) {
            return true;
        }
        if (annotation.type == AMQP10_TIMESTAMP || annotation.type == AMQP10_LONG) {
            *out = clamp_ms((int64_t)annotation.number);
            return true;
        }
    }
    if (v.type == TABLE_TIMESTAMP) {
        *out = clamp_ms(clamp_ms((int64_t)v.u) * (int64_t)MS_PER_S);
        return true;
    }
    return message_read_ms(&v, out);
}

bool message_is_from_jms(struct span header)
{
    static const char annotation[] = "x-opt-jms-msg-type";
    struct table_value v;
    return header.len > strlen(annotation) && table_find(message_headers_of(header), annotation, &v);
}
