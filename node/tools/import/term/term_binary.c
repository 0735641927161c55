// SPDX-License-Identifier: Apache-2.0
// The external term format (term.h), as the chapter of that name in the ERTS User's Guide describes it.
//
// Each value takes at least one byte, so the input's length bounds the memory, whatever its counts claim.
#include "node/base/reader.h"
#include "node/tools/import/term/term.h"
#include <zlib.h>

enum tag {
    TAG_FLOAT = 70,
    TAG_BITS = 77,
    TAG_COMPRESSED = 80,
    TAG_PID = 88,
    TAG_PORT = 89,
    TAG_REFERENCE = 90,
    TAG_U8 = 97,
    TAG_I32 = 98,
    TAG_LATIN1_ATOM = 100,
    TAG_OLD_PORT = 102,
    TAG_OLD_PID = 103,
    TAG_SMALL_TUPLE = 104,
    TAG_TUPLE = 105,
    TAG_NIL = 106,
    TAG_STRING = 107,
    TAG_LIST = 108,
    TAG_BINARY = 109,
    TAG_SMALL_BIG = 110,
    TAG_BIG = 111,
    TAG_FUNCTION = 112,
    TAG_EXPORT = 113,
    TAG_OLD_REFERENCE = 114,
    TAG_SMALL_LATIN1_ATOM = 115,
    TAG_MAP = 116,
    TAG_ATOM = 118,
    TAG_SMALL_ATOM = 119,
    TAG_WIDE_PORT = 120,
    TAG_VERSION = 131,
};

enum { ATOM_CHARACTERS_MAX = 255, DEFLATE_RATIO_MAX = 1032 };

struct decoder {
    struct reader r;
    struct term_arena *arena;
    uint64_t values;  // Allocated so far.
    uint32_t depth;
};

static enum rc decode(struct decoder *d, struct term *out);

static enum rc set_bytes(struct term *out, enum term_type type, struct span bytes)
{
    *out = (struct term){.type = type, .count = (uint32_t)bytes.len, .bytes = bytes.ptr};
    return RC_OK;
}

static enum rc set_integer(struct term *out, int64_t value)
{
    *out = (struct term){.type = TERM_INTEGER, .integer = value};
    return RC_OK;
}

static enum rc decode_latin1(struct decoder *d, struct span name, struct term *out)
{
    if (name.len > ATOM_CHARACTERS_MAX) {
        return RC_MALFORMED;
    }
    uint8_t bits = 0;
    for (size_t i = 0; i < name.len; i++) {
        bits |= name.ptr[i];
    }
    if (bits < 0x80) {
        return set_bytes(out, TERM_ATOM, name);
    }
    uint8_t *text = term_arena_alloc(d->arena, 2 * name.len);
    size_t len = 0;
    for (size_t i = 0; i < name.len; i++) {
        uint8_t c = name.ptr[i];
        if (c >= 0x80) {
            text[len++] = 0xc0 | c >> 6;
            c = 0x80 | (c & 0x3f);
        }
        text[len++] = c;
    }
    return set_bytes(out, TERM_ATOM, span_of(text, len));
}

static enum rc decode_big(struct decoder *d, size_t digits, struct term *out)
{
    if (digits >= reader_left(&d->r)) {
        return RC_MALFORMED;
    }
    const struct span bytes = reader_span(&d->r, 1 + digits);
    const bool is_negative = bytes.ptr[0] != 0;
    uint64_t magnitude = 0;
    if (digits <= sizeof(magnitude)) {
        memcpy(&magnitude, &bytes.ptr[1], digits);
        if (magnitude <= (uint64_t)INT64_MAX + is_negative) {
            return set_integer(out, (int64_t)(is_negative ? -magnitude : magnitude));
        }
    }
    return set_bytes(out, TERM_BIG, bytes);
}

static enum rc allocate(struct decoder *d, uint64_t count, struct term **items)
{
    d->values += count;
    if (d->values > d->r.len) {
        return RC_MALFORMED;
    }
    if (d->values > TERM_VALUES_MAX || d->depth >= TERM_DEPTH_MAX) {
        return RC_TOO_LARGE;
    }
    *items = term_arena_alloc(d->arena, (size_t)count * sizeof(**items));
    return RC_OK;
}

static enum rc decode_items(struct decoder *d, enum term_type type, uint64_t count, struct term *out)
{
    struct term *items = NULL;
    TRY(allocate(d, count, &items));
    d->depth++;
    for (uint64_t i = 0; i < count; i++) {
        TRY(decode(d, &items[i]));
    }
    d->depth--;
    *out = (struct term){.type = type, .count = (uint32_t)count, .items = items};
    return RC_OK;
}

static enum rc decode_list(struct decoder *d, struct term *out)
{
    const uint32_t count = reader_u32be(&d->r);
    TRY(decode_items(d, TERM_IMPROPER, (uint64_t)count + 1, out));
    const struct term *tail = term_at(out, count);
    if (term_is(tail, TERM_LIST) && tail->count == 0) {
        out->type = TERM_LIST;
        out->count = count;
    }
    return RC_OK;
}

static enum rc decode_string(struct decoder *d, struct term *out)
{
    const struct span bytes = reader_span(&d->r, reader_u16be(&d->r));
    struct term *items = NULL;
    TRY(allocate(d, bytes.len, &items));
    for (size_t i = 0; i < bytes.len; i++) {
        set_integer(&items[i], bytes.ptr[i]);
    }
    *out = (struct term){.type = TERM_LIST, .count = (uint32_t)bytes.len, .items = items};
    return RC_OK;
}

// Each of these is some terms and then some bytes. `start` stands at the tag.
static enum rc decode_opaque(struct decoder *d, uint8_t tag, struct reader start, struct term *out)
{
    uint64_t terms = 1, bytes = 0;
    switch (tag) {
    case TAG_PID:
    case TAG_WIDE_PORT:
        bytes = 12;
        break;
    case TAG_OLD_PID:
        bytes = 9;
        break;
    case TAG_PORT:
        bytes = 8;
        break;
    case TAG_OLD_PORT:
        bytes = 5;
        break;
    case TAG_REFERENCE:
    case TAG_OLD_REFERENCE:
        bytes = 4 * (uint64_t)reader_u16be(&d->r) + (tag == TAG_REFERENCE ? 4 : 1);
        break;
    case TAG_EXPORT:
        terms = 3;
        break;
    case TAG_FUNCTION:
        terms = 0;
        bytes = (uint64_t)reader_u32be(&d->r) - 4;  // The size includes itself.
        break;
    case TAG_BITS:
        terms = 0;
        bytes = (uint64_t)reader_u32be(&d->r) + 1;
        break;
    default:
        return RC_MALFORMED;
    }
    TRY(decode_items(d, TERM_TUPLE, terms, out));
    if (bytes > reader_left(&d->r)) {
        return RC_MALFORMED;
    }
    reader_take(&d->r, (size_t)bytes);
    return set_bytes(out, TERM_OPAQUE, reader_span(&start, d->r.pos - start.pos));
}

// After a read beyond the end, the next tag is 0, which ends the decoding.
static enum rc decode(struct decoder *d, struct term *out)
{
    struct reader *r = &d->r;
    const struct reader start = *r;
    const uint8_t tag = reader_u8(r);
    switch (tag) {
    case TAG_U8:
        return set_integer(out, reader_u8(r));
    case TAG_I32:
        return set_integer(out, (int32_t)reader_u32be(r));
    case TAG_SMALL_BIG:
        return decode_big(d, reader_u8(r), out);
    case TAG_BIG:
        return decode_big(d, reader_u32be(r), out);
    case TAG_FLOAT:
        *out = (struct term){.type = TERM_FLOAT, .integer = (int64_t)reader_u64be(r)};
        return RC_OK;
    case TAG_SMALL_ATOM:
        return set_bytes(out, TERM_ATOM, reader_str8(r));
    case TAG_ATOM:
        return set_bytes(out, TERM_ATOM, reader_span(r, reader_u16be(r)));
    case TAG_SMALL_LATIN1_ATOM:
        return decode_latin1(d, reader_str8(r), out);
    case TAG_LATIN1_ATOM:
        return decode_latin1(d, reader_span(r, reader_u16be(r)), out);
    case TAG_BINARY:
        return set_bytes(out, TERM_BINARY, reader_str32be(r));
    case TAG_SMALL_TUPLE:
        return decode_items(d, TERM_TUPLE, reader_u8(r), out);
    case TAG_TUPLE:
        return decode_items(d, TERM_TUPLE, reader_u32be(r), out);
    case TAG_MAP:
        return decode_items(d, TERM_MAP, 2 * (uint64_t)reader_u32be(r), out);
    case TAG_NIL:
        *out = (struct term){.type = TERM_LIST};
        return RC_OK;
    case TAG_STRING:
        return decode_string(d, out);
    case TAG_LIST:
        return decode_list(d, out);
    default:
        return decode_opaque(d, tag, start, out);
    }
}

static enum rc inflate_rest(struct decoder *d)
{
    const uint32_t size = reader_u32be(&d->r);
    const struct span packed = reader_span(&d->r, reader_left(&d->r));
    if (packed.len == 0 || size / DEFLATE_RATIO_MAX > packed.len) {
        return RC_MALFORMED;
    }
    if (size > TERM_INFLATED_MAX) {
        return RC_TOO_LARGE;
    }
    uint8_t *plain = term_arena_alloc(d->arena, size);
    uLong plain_len = size, packed_len = packed.len;
    if (uncompress2(plain, &plain_len, packed.ptr, &packed_len) != Z_OK || plain_len != size ||
        packed_len != packed.len) {
        return RC_MALFORMED;
    }
    d->r = reader_of(span_of(plain, size));
    return RC_OK;
}

enum rc term_decode(struct term_arena *arena, struct span bytes, const struct term **out)
{
    struct decoder d = {.r = reader_of(bytes), .arena = arena};
    *out = NULL;
    if (reader_u8(&d.r) != TAG_VERSION) {
        return RC_MALFORMED;
    }
    struct reader ahead = d.r;
    if (reader_u8(&ahead) == TAG_COMPRESSED) {
        d.r = ahead;
        TRY(inflate_rest(&d));
    }
    struct term *t = term_arena_alloc(arena, sizeof(*t));
    TRY(decode(&d, t));
    TRY(reader_end(&d.r));
    *out = t;
    return RC_OK;
}

enum rc term_decode_prefix(struct term_arena *arena, struct span bytes, const struct term **out, size_t *used)
{
    struct decoder d = {.r = reader_of(bytes), .arena = arena};
    *out = NULL;
    if (reader_u8(&d.r) != TAG_VERSION) {
        return RC_MALFORMED;
    }
    struct term *t = term_arena_alloc(arena, sizeof(*t));
    TRY(decode(&d, t));
    if (d.r.is_bad) {
        return RC_MALFORMED;
    }
    *out = t;
    *used = d.r.pos;
    return RC_OK;
}

const struct term *term_pid_node(struct term_arena *arena, const struct term *pid)
{
    if (!term_is(pid, TERM_OPAQUE)) {
        return NULL;
    }
    struct decoder d = {.r = reader_of(span_of(pid->bytes, pid->count)), .arena = arena};
    const uint8_t tag = reader_u8(&d.r);
    struct term *node = term_arena_alloc(arena, sizeof(*node));
    return (tag == TAG_PID || tag == TAG_OLD_PID) && decode(&d, node) == RC_OK ? node : NULL;
}

static void put_head(struct buf *out, enum tag tag, uint32_t count)
{
    buf_u8(out, (uint8_t)tag);
    buf_u32be(out, count);
}

static void encode(const struct term *t, struct buf *out)
{
    switch (t->type) {
    case TERM_INTEGER:
        buf_u8(out, TAG_SMALL_BIG);
        buf_u8(out, sizeof(t->integer));
        buf_u8(out, t->integer < 0);
        buf_u64(out, t->integer < 0 ? -(uint64_t)t->integer : (uint64_t)t->integer);
        return;
    case TERM_FLOAT:
        buf_u8(out, TAG_FLOAT);
        buf_u64be(out, (uint64_t)t->integer);
        return;
    case TERM_BIG:
        put_head(out, TAG_BIG, t->count - 1);
        break;
    case TERM_ATOM:
        buf_u8(out, TAG_ATOM);
        buf_u16be(out, (uint16_t)t->count);
        break;
    case TERM_BINARY:
        put_head(out, TAG_BINARY, t->count);
        break;
    case TERM_OPAQUE:
        break;
    case TERM_TUPLE:
        put_head(out, TAG_TUPLE, t->count);
        break;
    case TERM_LIST:
        if (t->count > 0) {
            put_head(out, TAG_LIST, t->count);
        }
        break;
    case TERM_IMPROPER:
        put_head(out, TAG_LIST, t->count - 1);
        break;
    case TERM_MAP:
        put_head(out, TAG_MAP, t->count / 2);
        break;
    }
    if (t->type < TERM_TUPLE) {
        buf_bytes(out, t->bytes, t->count);
    }
    for (uint32_t i = 0; i < term_count(t); i++) {
        encode(&t->items[i], out);
    }
    if (t->type == TERM_LIST) {
        buf_u8(out, TAG_NIL);
    }
}

void term_encode(const struct term *t, struct buf *out)
{
    buf_u8(out, TAG_VERSION);
    encode(t, out);
}
