// SPDX-License-Identifier: Apache-2.0
#include "node/message/convert_values.h"
#include "node/base/decimal.h"
#include "node/base/utf8.h"
#include "node/message/delivery_time.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

// RabbitMQ does not scan longer header strings and stores them as binary, so we do the same.
enum { TEXT_SCAN_MAX = 4096 };

bool convert_is_text(struct span bytes)
{
    return bytes.len == 0 || (memchr(bytes.ptr, 0, bytes.len) == NULL && utf8_is_valid(bytes));
}

bool convert_is_ascii(struct span text)
{
    for (size_t i = 0; i < text.len; i++) {
        if (text.ptr[i] >= 0x80) {
            return false;
        }
    }
    return true;
}

struct amqp10_value convert_parse_uint(struct span text)
{
    uint64_t number = 0;
    if (!decimal_parse(text, UINT32_MAX, &number)) {
        return amqp10_number(AMQP10_NULL, 0);
    }
    return amqp10_number(AMQP10_UINT, number);
}

// ---- AMQP 0-9-1 to AMQP 1.0 ----

static double decimal_value(const struct table_value *v)
{
    double divisor = 1;
    for (uint8_t i = 0; i < v->decimal.scale; i++) {
        divisor *= 10;
    }
    return (int32_t)v->decimal.digits / divisor;  // They are signed (AMQP 0-9-1, 4.2.5.5).
}

static struct amqp10_value double_value(double number)
{
    struct amqp10_value out = {.type = AMQP10_DOUBLE};
    memcpy(&out.number, &number, sizeof(number));
    return out;
}

static struct amqp10_value scalar_to_amqp10(const struct table_value *v)
{
    switch (v->type) {
    case TABLE_BOOL:
        return amqp10_number(AMQP10_BOOL, v->b);
    case TABLE_I8:
        return amqp10_number(AMQP10_BYTE, (uint64_t)v->i);
    case TABLE_I16:
        return amqp10_number(AMQP10_SHORT, (uint64_t)v->i);
    case TABLE_I32:
        return amqp10_number(AMQP10_INT, (uint64_t)v->i);
    case TABLE_I64:
        return amqp10_number(AMQP10_LONG, (uint64_t)v->i);
    case TABLE_U8:
        return amqp10_number(AMQP10_UBYTE, v->u);
    case TABLE_U16:
        return amqp10_number(AMQP10_USHORT, v->u);
    case TABLE_U32:
        return amqp10_number(AMQP10_UINT, v->u);
    case TABLE_TIMESTAMP:
        return v->u <= CONVERT_SECONDS_MAX ? amqp10_number(AMQP10_TIMESTAMP, v->u * MS_PER_S)
                                           : amqp10_number(AMQP10_ULONG, v->u);
    case TABLE_F32: {
        uint32_t bits;
        memcpy(&bits, &v->f32, sizeof(bits));
        return amqp10_number(AMQP10_FLOAT, bits);
    }
    case TABLE_F64:
        return double_value(v->f64);
    case TABLE_DECIMAL:  // Stream client libraries do not decode AMQP 1.0's decimals.
        return double_value(decimal_value(v));
    case TABLE_STRING: {
        const bool is_text = v->bytes.len <= TEXT_SCAN_MAX && convert_is_text(v->bytes);
        return amqp10_bytes(is_text ? AMQP10_STRING : AMQP10_BINARY, v->bytes);
    }
    case TABLE_BINARY:
        return amqp10_bytes(AMQP10_BINARY, v->bytes);
    default:
        return amqp10_number(AMQP10_NULL, 0);
    }
}

static struct amqp10_value key_to_amqp10(struct span key)
{
    return convert_is_ascii(key)
               ? amqp10_bytes(AMQP10_SYMBOL, key)
               : scalar_to_amqp10(&(struct table_value){.type = TABLE_STRING, .bytes = key});
}

void convert_put_amqp10_value(struct buf *to, const struct table_value *value)
{
    if (!convert_is_nested(value)) {
        amqp10_put(to, scalar_to_amqp10(value));
        return;
    }
    const bool is_table = value->type == TABLE_TABLE;
    struct table_reader items = is_table ? table_reader_of(value->bytes) : array_reader_of(value->bytes);
    const size_t at = amqp10_begin(to);
    uint32_t count = 0;
    struct span key;
    struct table_value item;
    while (table_next(&items, &key, &item)) {
        if (is_table) {
            amqp10_put(to, key_to_amqp10(key));
            count++;
        }
        convert_put_amqp10_value(to, &item);
        count++;
    }
    amqp10_end(to, at, is_table ? AMQP10_MAP : AMQP10_LIST, count);
}

// ---- AMQP 1.0 to AMQP 0-9-1 ----

// Returns false for the types that a table does not have.
static bool scalar_to_table(const struct amqp10_value *v, struct table_value *out)
{
    static const enum table_type TYPES[AMQP10_OTHER + 1] = {
        [AMQP10_NULL] = TABLE_VOID,
        [AMQP10_BOOL] = TABLE_BOOL,
        [AMQP10_UBYTE] = TABLE_U8,
        [AMQP10_USHORT] = TABLE_U16,
        [AMQP10_UINT] = TABLE_U32,
        [AMQP10_ULONG] = TABLE_I64,
        [AMQP10_BYTE] = TABLE_I8,
        [AMQP10_SHORT] = TABLE_I16,
        [AMQP10_INT] = TABLE_I32,
        [AMQP10_LONG] = TABLE_I64,
        [AMQP10_FLOAT] = TABLE_F32,
        [AMQP10_DOUBLE] = TABLE_F64,
        [AMQP10_TIMESTAMP] = TABLE_TIMESTAMP,
        [AMQP10_UUID] = TABLE_BINARY,
        [AMQP10_BINARY] = TABLE_STRING,
        [AMQP10_STRING] = TABLE_STRING,
        [AMQP10_SYMBOL] = TABLE_STRING,
    };
    // The members of the union overlap, so this sets integers and the bits of floating-point numbers alike.
    *out = (struct table_value){.type = TYPES[v->type], .u = v->number};
    if (v->type == AMQP10_BOOL) {
        out->b = v->number != 0;
    } else if (v->type == AMQP10_TIMESTAMP) {
        out->u = (uint64_t)((int64_t)v->number / MS_PER_S);
    } else if (v->type >= AMQP10_UUID) {
        out->bytes = v->bytes;
    }
    return out->type != 0;
}

static bool put_table_value(struct buf *to, const struct amqp10_value *value, uint32_t depth);

static void put_table_entry(struct buf *to, struct span key, const struct amqp10_value *value, uint32_t depth)
{
    const size_t at = to->len;
    if (key.len <= CONVERT_SHORT_STRING_MAX) {
        buf_str8(to, key);
        if (!put_table_value(to, value, depth)) {
            to->len = at;
        }
    }
}

static bool put_table_value(struct buf *to, const struct amqp10_value *value, uint32_t depth)
{
    struct table_value scalar;
    if (scalar_to_table(value, &scalar)) {
        array_put(to, &scalar);
        return true;
    }
    if (value->type == AMQP10_OTHER || depth == CONVERT_DEPTH_MAX) {
        return false;
    }
    buf_u8(to, value->type == AMQP10_MAP ? TABLE_TABLE : TABLE_ARRAY);
    const size_t at = table_begin(to);
    struct amqp10_items items = amqp10_items_of(value);
    struct amqp10_value item, mapped;
    while (amqp10_next(&items, &item)) {
        if (value->type != AMQP10_MAP) {
            put_table_value(to, &item, depth + 1);
        } else if (amqp10_next(&items, &mapped) && item.type >= AMQP10_BINARY && item.type <= AMQP10_SYMBOL) {
            put_table_entry(to, item.bytes, &mapped, depth + 1);
        }
    }
    table_end(to, at);
    return true;
}

void convert_put_table_entry(struct buf *to, struct span key, const struct amqp10_value *value)
{
    // A table's timestamp has whole seconds. A delivery time is rounded up, so that no message comes early.
    if (value->type == AMQP10_TIMESTAMP && value->number < (uint64_t)MESSAGE_MS_MAX &&
        span_equal(key, span_str(MESSAGE_DELIVERY_TIME))) {
        table_put_timestamp(to, MESSAGE_DELIVERY_TIME, (value->number + MS_PER_S - 1) / MS_PER_S);
        return;
    }
    put_table_entry(to, key, value, 0);
}

// ---- deaths ----

static void put_pair(struct buf *to, const char *key, struct amqp10_value value)
{
    amqp10_put_symbol(to, key);
    amqp10_put(to, value);
}

static void put_routing_keys(struct buf *to, struct span keys)
{
    amqp10_put_symbol(to, "routing-keys");
    const size_t at = amqp10_begin_array(to, AMQP10_STRING);
    uint32_t count = 0;
    struct table_reader items = array_reader_of(keys);
    struct table_value key;
    while (table_next(&items, NULL, &key)) {
        if (key.type == TABLE_STRING) {
            buf_str32be(to, key.bytes);
            count++;
        }
    }
    amqp10_end_array(to, at, count);
}

static bool put_amqp10_death(struct buf *to, struct span death)
{
    struct span queue, reason, exchange, expiration = {0};
    struct table_value count, when, keys;
    int64_t times;
    if (!table_find_string(death, "queue", &queue) || !table_find_string(death, "reason", &reason) ||
        !table_find_string(death, "exchange", &exchange) || !table_find(death, "count", &count) ||
        !table_value_integer(&count, &times) || !table_find(death, "time", &when) ||
        when.type != TABLE_TIMESTAMP || !table_find(death, "routing-keys", &keys) ||
        keys.type != TABLE_ARRAY) {
        return false;
    }
    const size_t at = amqp10_begin_array_map(to);
    uint32_t pairs = 7;
    if (table_find_string(death, "original-expiration", &expiration)) {
        put_pair(to, "ttl", convert_parse_uint(expiration));
        pairs++;
    }
    put_pair(to, "queue", amqp10_bytes(AMQP10_STRING, queue));
    put_pair(to, "reason", amqp10_bytes(AMQP10_SYMBOL, reason));
    put_pair(to, "count", amqp10_number(AMQP10_ULONG, (uint64_t)times));
    put_pair(to, "first-time", scalar_to_amqp10(&when));
    put_pair(to, "last-time", scalar_to_amqp10(&when));
    put_pair(to, "exchange", amqp10_bytes(AMQP10_STRING, exchange));
    put_routing_keys(to, keys.bytes);
    amqp10_end_array_map(to, at, 2 * pairs);
    return true;
}

bool convert_put_amqp10_deaths(struct buf *to, const struct table_value *deaths)
{
    if (deaths->type != TABLE_ARRAY) {
        return false;
    }
    const size_t start = to->len;
    amqp10_put_symbol(to, "x-opt-deaths");
    const size_t at = amqp10_begin_array(to, AMQP10_MAP);
    uint32_t count = 0;
    struct table_reader items = array_reader_of(deaths->bytes);
    for (struct table_value death; table_next(&items, NULL, &death); count++) {
        if (death.type != TABLE_TABLE || !put_amqp10_death(to, death.bytes)) {
            to->len = start;
            return false;
        }
    }
    amqp10_end_array(to, at, count);
    return true;
}

static void put_table_death(struct buf *to, const struct amqp10_value *death)
{
    static const struct {
        const char *annotation, *header;
    } FIELDS[] = {{"count", "count"},     {"reason", "reason"},     {"queue", "queue"},
                  {"first-time", "time"}, {"exchange", "exchange"}, {"routing-keys", "routing-keys"}};
    buf_u8(to, TABLE_TABLE);
    const size_t at = table_begin(to);
    const struct amqp10_value ttl = amqp10_find(death, "ttl");
    if (ttl.type == AMQP10_UINT) {
        char text[24];
        snprintf(text, sizeof(text), "%" PRIu64, ttl.number);
        table_put_text(to, "original-expiration", text);
    }
    for (size_t i = 0; i < sizeof(FIELDS) / sizeof(FIELDS[0]); i++) {
        const struct amqp10_value value = amqp10_find(death, FIELDS[i].annotation);
        put_table_entry(to, span_str(FIELDS[i].header), &value, 2);
    }
    table_end(to, at);
}

void convert_put_table_deaths(struct buf *to, const struct amqp10_value *deaths)
{
    const size_t at = table_begin_array(to, "x-death");
    struct amqp10_items items = amqp10_items_of(deaths);
    struct amqp10_value death;
    while (amqp10_next(&items, &death) && death.type == AMQP10_MAP) {
        put_table_death(to, &death);
    }
    table_end(to, at);
}
