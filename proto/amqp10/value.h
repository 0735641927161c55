// SPDX-License-Identifier: Apache-2.0
// The AMQP 1.0 type system (OASIS AMQP 1.0, part 1). Values point into the bytes that they were read from.
//
// Thread: any. Nothing is allocated except in the caller's buffer.
#pragma once
#include "node/base/buf.h"
#include "node/base/reader.h"

enum amqp10_type {
    AMQP10_NULL,
    AMQP10_BOOL,
    AMQP10_UBYTE,
    AMQP10_USHORT,
    AMQP10_UINT,
    AMQP10_ULONG,
    AMQP10_BYTE,
    AMQP10_SHORT,
    AMQP10_INT,
    AMQP10_LONG,
    AMQP10_FLOAT,
    AMQP10_DOUBLE,
    AMQP10_TIMESTAMP,
    AMQP10_UUID,
    AMQP10_BINARY,
    AMQP10_STRING,
    AMQP10_SYMBOL,
    AMQP10_LIST,
    AMQP10_MAP,
    AMQP10_ARRAY,
    AMQP10_OTHER,  // A decimal, a char or a described value. It can be skipped but not written.
};

struct amqp10_value {
    enum amqp10_type type;
    uint32_t count;     // Items of a list or array; keys plus values of a map.
    uint64_t number;    // Booleans and integers, signed ones sign-extended; the bits of a float or double.
    struct span bytes;  // The content of a uuid, binary, string or symbol, or the encoded items.
};

// Returns false, and marks the reader as bad, if the value is malformed. Items are not looked at.
bool amqp10_read(struct reader *r, struct amqp10_value *out);
// Reads the descriptor of a described value, which then follows. Fails if the next value is not described.
bool amqp10_read_descriptor(struct reader *r, struct amqp10_value *out);

// Walks the items of a list, map or array. Any other value has no items.
struct amqp10_items {
    struct reader r;
    uint32_t left;
    uint8_t format;  // The format code that the items of an array share; 0 in a list or map.
};
struct amqp10_items amqp10_items_of(const struct amqp10_value *compound);
// Returns false at the end or at a malformed item (`r.is_bad`); `out` is then null.
bool amqp10_next(struct amqp10_items *items, struct amqp10_value *out);
// Finds the value of a string or symbol key in a map. Returns null if the key is absent.
struct amqp10_value amqp10_find(const struct amqp10_value *map, const char *key);

static inline struct amqp10_value amqp10_number(enum amqp10_type type, uint64_t number)
{
    return (struct amqp10_value){.type = type, .number = number};
}

static inline struct amqp10_value amqp10_bytes(enum amqp10_type type, struct span bytes)
{
    return (struct amqp10_value){.type = type, .bytes = bytes};
}

// Writes a value that is not a list, map or array. Integers and sizes get their shortest encoding.
void amqp10_put(struct buf *b, struct amqp10_value value);
// Writes a boolean in one byte, where amqp10_put takes two.
void amqp10_put_flag(struct buf *b, bool is_set);
// Writes what precedes `len` bytes of a binary, string or symbol. The caller supplies the bytes.
void amqp10_put_length(struct buf *b, enum amqp10_type type, size_t len);
void amqp10_put_descriptor(struct buf *b, uint8_t code);

// Writes a symbol of at most 255 bytes. It is inline, so that a constant costs no more than its stores.
static inline void amqp10_put_symbol(struct buf *b, const char *text)
{
    enum { FORMAT_SHORT_SYMBOL = 0xa3 };
    buf_u8(b, FORMAT_SHORT_SYMBOL);
    buf_str8(b, span_str(text));
}

// A list or map: begin, write `count` values, end.
size_t amqp10_begin(struct buf *b);
void amqp10_end(struct buf *b, size_t at, enum amqp10_type type, uint32_t count);

// An array of strings, symbols or maps. Write text with buf_str32be, and a map between the array_map calls.
size_t amqp10_begin_array(struct buf *b, enum amqp10_type item_type);
void amqp10_end_array(struct buf *b, size_t at, uint32_t count);
size_t amqp10_begin_array_map(struct buf *b);
void amqp10_end_array_map(struct buf *b, size_t at, uint32_t count);
