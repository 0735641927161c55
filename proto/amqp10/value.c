// SPDX-License-Identifier: Apache-2.0
// The high nibble of a format code gives the width of a value or of its size field (part 1, section 1.2), so
// one table from code to type is enough to read everything.
#include "proto/amqp10/value.h"
#include "node/base/writer.h"

enum {
    FORMAT_DESCRIBED = 0x00,
    FORMAT_NULL = 0x40,
    FORMAT_TRUE = 0x41,
    FORMAT_FALSE = 0x42,
    FORMAT_UINT_ZERO = 0x43,
    FORMAT_ULONG_ZERO = 0x44,
    FORMAT_EMPTY_LIST = 0x45,
    FORMAT_ONE_BYTE = 0x50,
    FORMAT_SMALL_UINT = 0x52,
    FORMAT_SMALL_ULONG = 0x53,
    FORMAT_SMALL_INT = 0x54,
    FORMAT_SMALL_LONG = 0x55,
    FORMAT_VARIABLE = 0xa0,  // From here on a value has a size field,
    FORMAT_COMPOUND = 0xc0,  // and from here on also a count.
    FORMAT_WIDE = 0x10,      // With this bit the size and count have four bytes, not one.
    FORMAT_WIDTH_BITS = 0xf0,

    WIDE_HEAD_BYTES = 9,  // Format code, size and count.
    NARROW_HEAD_BYTES = 3,
};

// Formats that are not listed read as AMQP10_NULL, which only FORMAT_NULL may.
static const uint8_t TYPES[256] = {
    [0x41] = AMQP10_BOOL,   [0x42] = AMQP10_BOOL,      [0x43] = AMQP10_UINT,   [0x44] = AMQP10_ULONG,
    [0x45] = AMQP10_LIST,   [0x50] = AMQP10_UBYTE,     [0x51] = AMQP10_BYTE,   [0x52] = AMQP10_UINT,
    [0x53] = AMQP10_ULONG,  [0x54] = AMQP10_INT,       [0x55] = AMQP10_LONG,   [0x56] = AMQP10_BOOL,
    [0x60] = AMQP10_USHORT, [0x61] = AMQP10_SHORT,     [0x70] = AMQP10_UINT,   [0x71] = AMQP10_INT,
    [0x72] = AMQP10_FLOAT,  [0x73] = AMQP10_OTHER,     [0x74] = AMQP10_OTHER,  [0x80] = AMQP10_ULONG,
    [0x81] = AMQP10_LONG,   [0x83] = AMQP10_TIMESTAMP, [0x82] = AMQP10_DOUBLE, [0x84] = AMQP10_OTHER,
    [0x94] = AMQP10_OTHER,  [0x98] = AMQP10_UUID,      [0xa0] = AMQP10_BINARY, [0xa1] = AMQP10_STRING,
    [0xa3] = AMQP10_SYMBOL, [0xb0] = AMQP10_BINARY,    [0xb1] = AMQP10_STRING, [0xb3] = AMQP10_SYMBOL,
    [0xc0] = AMQP10_LIST,   [0xc1] = AMQP10_MAP,       [0xd0] = AMQP10_LIST,   [0xd1] = AMQP10_MAP,
    [0xe0] = AMQP10_ARRAY,  [0xf0] = AMQP10_ARRAY,
};

// The full width of fixed types, and the narrow form of the others.
static const uint8_t FORMATS[AMQP10_OTHER] = {
    [AMQP10_NULL] = 0x40,      [AMQP10_BOOL] = 0x56,  [AMQP10_UBYTE] = 0x50,  [AMQP10_USHORT] = 0x60,
    [AMQP10_UINT] = 0x70,      [AMQP10_ULONG] = 0x80, [AMQP10_BYTE] = 0x51,   [AMQP10_SHORT] = 0x61,
    [AMQP10_INT] = 0x71,       [AMQP10_LONG] = 0x81,  [AMQP10_FLOAT] = 0x72,  [AMQP10_DOUBLE] = 0x82,
    [AMQP10_TIMESTAMP] = 0x83, [AMQP10_UUID] = 0x98,  [AMQP10_BINARY] = 0xa0, [AMQP10_STRING] = 0xa1,
    [AMQP10_SYMBOL] = 0xa3,    [AMQP10_LIST] = 0xc0,  [AMQP10_MAP] = 0xc1,    [AMQP10_ARRAY] = 0xe0,
};

static size_t fixed_width(uint8_t format)
{
    return format < FORMAT_ONE_BYTE ? 0 : (size_t)1 << ((format - FORMAT_ONE_BYTE) >> 4);
}

// ---- reading ----

static inline uint32_t read_size(struct reader *r, uint8_t format)
{
    return format & FORMAT_WIDE ? reader_u32be(r) : reader_u8(r);
}

static inline void read_fixed(struct reader *r, uint8_t format, struct amqp10_value *out)
{
    const struct span bytes = reader_span(r, fixed_width(format));
    if (out->type == AMQP10_UUID) {
        out->bytes = bytes;
        return;
    }
    const bool is_signed = out->type >= AMQP10_BYTE && out->type <= AMQP10_LONG;
    out->number = is_signed && bytes.len > 0 && bytes.ptr[0] >= 0x80 ? UINT64_MAX : format == FORMAT_TRUE;
    for (size_t i = 0; i < bytes.len; i++) {
        out->number = out->number << 8 | bytes.ptr[i];
    }
}

// Whether an array's constructor ends in a format whose values take no bytes.
static bool has_no_width(struct span constructor)
{
    const uint8_t format = constructor.len > 0 ? constructor.ptr[constructor.len - 1] : FORMAT_DESCRIBED;
    const bool is_whole =
        constructor.len == 1 || (constructor.len > 2 && constructor.ptr[0] == FORMAT_DESCRIBED);
    return is_whole && format >= FORMAT_NULL && format <= FORMAT_EMPTY_LIST;
}

static bool read_content(struct reader *restrict r, uint8_t format, struct amqp10_value *restrict out)
{
    *out = (struct amqp10_value){.type = TYPES[format]};
    if (out->type == AMQP10_NULL) {
        r->is_bad |= format != FORMAT_NULL;
    } else if (format < FORMAT_VARIABLE) {
        read_fixed(r, format, out);
    } else {
        out->bytes = reader_span(r, read_size(r, format));
    }
    if (format >= FORMAT_COMPOUND) {
        struct reader inner = reader_of(out->bytes);
        out->count = read_size(&inner, format);
        out->bytes = reader_span(&inner, reader_left(&inner));
        // An array of values without width could claim billions of items in a few bytes. It is passed on
        // without being looked into, which keeps all work proportional to the input.
        if (out->type == AMQP10_ARRAY && out->count > out->bytes.len && has_no_width(out->bytes)) {
            *out = (struct amqp10_value){.type = AMQP10_OTHER};
        }
        r->is_bad |= inner.is_bad || out->count > out->bytes.len;
        r->is_bad |= out->type == AMQP10_MAP && out->count % 2 != 0;
    }
    return !r->is_bad;
}

// Returns the format code that follows. Few values have a descriptor, and if this were inlined, all would pay
// for the stack protector's check.
__attribute__((noinline)) static uint8_t skip_descriptors(struct reader *r)
{
    uint8_t format = FORMAT_DESCRIBED;
    struct amqp10_value descriptor;
    while (format == FORMAT_DESCRIBED && read_content(r, reader_u8(r), &descriptor)) {
        format = reader_u8(r);
    }
    return format;
}

__attribute__((noinline)) static bool read_described(struct reader *r, struct amqp10_value *out)
{
    const bool is_read = read_content(r, skip_descriptors(r), out);
    out->type = AMQP10_OTHER;
    return is_read;
}

// Most values have no content or a short text, and these need only a fraction of read_content.
bool amqp10_read(struct reader *r, struct amqp10_value *out)
{
    const uint8_t format = reader_u8(r);
    if (format >= FORMAT_NULL && format <= FORMAT_EMPTY_LIST) {
        *out = (struct amqp10_value){.type = TYPES[format], .number = format == FORMAT_TRUE};
        return true;
    }
    if ((format & FORMAT_WIDTH_BITS) == FORMAT_VARIABLE && TYPES[format] != AMQP10_NULL) {
        *out = amqp10_bytes(TYPES[format], reader_str8(r));
        return !r->is_bad;
    }
    return format == FORMAT_DESCRIBED ? read_described(r, out) : read_content(r, format, out);
}

bool amqp10_read_descriptor(struct reader *r, struct amqp10_value *out)
{
    const bool is_described = reader_u8(r) == FORMAT_DESCRIBED;
    r->is_bad |= !is_described;
    const uint8_t format = reader_u8(r);
    if (format == FORMAT_SMALL_ULONG) {
        *out = amqp10_number(AMQP10_ULONG, reader_u8(r));
        return !r->is_bad;
    }
    return read_content(r, format, out);
}

struct amqp10_items amqp10_items_of(const struct amqp10_value *compound)
{
    struct amqp10_items items = {.r = reader_of(compound->bytes)};
    if (compound->type >= AMQP10_LIST && compound->type <= AMQP10_ARRAY) {
        items.left = compound->count;
    }
    if (compound->type == AMQP10_ARRAY && items.left > 0) {
        const uint8_t format = reader_u8(&items.r);
        items.format = format == FORMAT_DESCRIBED ? skip_descriptors(&items.r) : format;
    }
    return items;
}

bool amqp10_next(struct amqp10_items *items, struct amqp10_value *out)
{
    if (items->left > 0) {
        items->left--;
        if (items->format != 0 ? read_content(&items->r, items->format, out) : amqp10_read(&items->r, out)) {
            return true;
        }
    }
    *out = (struct amqp10_value){.type = AMQP10_NULL};
    return false;
}

struct amqp10_value amqp10_find(const struct amqp10_value *map, const char *key)
{
    struct amqp10_items items = amqp10_items_of(map);
    struct amqp10_value name, value;
    while (amqp10_next(&items, &name) && amqp10_next(&items, &value)) {
        const bool is_text = name.type == AMQP10_STRING || name.type == AMQP10_SYMBOL;
        if (is_text && span_equal(name.bytes, span_str(key))) {
            return value;
        }
    }
    return (struct amqp10_value){.type = AMQP10_NULL};
}

// ---- writing ----

static uint8_t shortest_format(const struct amqp10_value *v)
{
    const bool is_small_signed = (int64_t)v->number >= INT8_MIN && (int64_t)v->number <= INT8_MAX;
    switch (v->type) {
    case AMQP10_UINT:
        return v->number == 0           ? FORMAT_UINT_ZERO
               : v->number <= UINT8_MAX ? FORMAT_SMALL_UINT
                                        : FORMATS[v->type];
    case AMQP10_ULONG:
        return v->number == 0           ? FORMAT_ULONG_ZERO
               : v->number <= UINT8_MAX ? FORMAT_SMALL_ULONG
                                        : FORMATS[v->type];
    case AMQP10_INT:
        return is_small_signed ? FORMAT_SMALL_INT : FORMATS[v->type];
    case AMQP10_LONG:
        return is_small_signed ? FORMAT_SMALL_LONG : FORMATS[v->type];
    default:
        return FORMATS[v->type];
    }
}

// Reserves `more` bytes behind the format code and the length.
static inline struct writer open_variable(struct buf *b, enum amqp10_type type, size_t len, size_t more)
{
    assert(type >= AMQP10_BINARY && type <= AMQP10_SYMBOL);
    assert(len <= UINT32_MAX);
    const bool is_wide = len > UINT8_MAX;
    struct writer w = writer_open(b, 1 + (is_wide ? sizeof(uint32_t) : sizeof(uint8_t)) + more);
    if (is_wide) {
        writer_u8(&w, FORMATS[type] | FORMAT_WIDE);
        writer_u32be(&w, (uint32_t)len);
    } else {
        writer_u8(&w, FORMATS[type]);
        writer_u8(&w, (uint8_t)len);
    }
    return w;
}

void amqp10_put_length(struct buf *b, enum amqp10_type type, size_t len)
{
    const struct writer w = open_variable(b, type, len, 0);
    writer_close(&w, b);
}

static void put_variable(struct buf *b, enum amqp10_type type, struct span bytes)
{
    struct writer w = open_variable(b, type, bytes.len, bytes.len);
    writer_bytes(&w, bytes.ptr, bytes.len);
    writer_close(&w, b);
}

void amqp10_put(struct buf *b, struct amqp10_value value)
{
    assert(value.type < AMQP10_LIST);
    if (value.type >= AMQP10_BINARY) {
        put_variable(b, value.type, value.bytes);
        return;
    }
    const uint8_t format = shortest_format(&value);
    const size_t width = fixed_width(format);
    struct writer w = writer_open(b, 1 + width);
    writer_u8(&w, format);
    if (value.type == AMQP10_UUID) {
        assert(value.bytes.len == width);
        writer_bytes(&w, value.bytes.ptr, width);
    } else {
        for (size_t i = width; i > 0; i--) {
            writer_u8(&w, (uint8_t)(value.number >> 8 * (i - 1)));
        }
    }
    writer_close(&w, b);
}

void amqp10_put_flag(struct buf *b, bool is_set)
{
    buf_u8(b, is_set ? FORMAT_TRUE : FORMAT_FALSE);
}

void amqp10_put_descriptor(struct buf *b, uint8_t code)
{
    const uint8_t bytes[] = {FORMAT_DESCRIBED, FORMAT_SMALL_ULONG, code};
    buf_bytes(b, bytes, sizeof(bytes));
}

size_t amqp10_begin(struct buf *b)
{
    buf_extend(b, WIDE_HEAD_BYTES);
    return b->len - WIDE_HEAD_BYTES;
}

void amqp10_end(struct buf *b, size_t at, enum amqp10_type type, uint32_t count)
{
    assert(type == AMQP10_LIST || type == AMQP10_MAP);
    const size_t len = b->len - at - WIDE_HEAD_BYTES;
    uint8_t *head = b->ptr + at;
    if (type == AMQP10_LIST && count == 0) {
        head[0] = FORMAT_EMPTY_LIST;
        b->len = at + 1;
    } else if (len < UINT8_MAX) {
        head[0] = FORMATS[type];
        head[1] = (uint8_t)(len + 1);
        head[2] = (uint8_t)count;
        memmove(head + NARROW_HEAD_BYTES, head + WIDE_HEAD_BYTES, len);
        b->len = at + NARROW_HEAD_BYTES + len;
    } else {
        head[0] = FORMATS[type] | FORMAT_WIDE;
        amqp10_end_array(b, at, count);
    }
}

size_t amqp10_begin_array(struct buf *b, enum amqp10_type item_type)
{
    assert(item_type == AMQP10_STRING || item_type == AMQP10_SYMBOL || item_type == AMQP10_MAP);
    const size_t at = amqp10_begin(b);
    b->ptr[at] = FORMATS[AMQP10_ARRAY] | FORMAT_WIDE;
    buf_u8(b, FORMATS[item_type] | FORMAT_WIDE);
    return at;
}

void amqp10_end_array(struct buf *b, size_t at, uint32_t count)
{
    amqp10_end_array_map(b, at + 1, count);
}

size_t amqp10_begin_array_map(struct buf *b)
{
    buf_u64be(b, 0);
    return b->len - sizeof(uint64_t);
}

void amqp10_end_array_map(struct buf *b, size_t at, uint32_t count)
{
    buf_patch_u32be(b, at, (uint32_t)(b->len - at - sizeof(uint32_t)));
    buf_patch_u32be(b, at + sizeof(uint32_t), count);
}
