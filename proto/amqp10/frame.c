// SPDX-License-Identifier: Apache-2.0
#include "proto/amqp10/frame.h"
#include "node/base/utf8.h"

enum { FRAME_AMQP, FRAME_SASL };
enum { WORD_BYTES = 4, HEADER_WORDS = 2 };

// A letter for the type of each field: boolean, octet (ubyte), half (ushort), uint, long (ulong), string,
// symbol (y), binary (x) or map. A capital marks a mandatory field, and a dot one that may have any type.
static const struct layout {
    enum amqp10_code code;
    const char *name, *fields;
} LAYOUTS[] = {
    {AMQP10_OPEN, "amqp:open:list", "Ssuhu....m"},
    {AMQP10_BEGIN, "amqp:begin:list", "hUUUu..m"},
    {AMQP10_ATTACH, "amqp:attach:list", "SUBoo..mbul..m"},
    {AMQP10_FLOW, "amqp:flow:list", "uUUUuuuubbm"},
    {AMQP10_TRANSFER, "amqp:transfer:list", "Uuxubbo.bbb"},
    {AMQP10_DISPOSITION, "amqp:disposition:list", "BUub.b"},
    {AMQP10_DETACH, "amqp:detach:list", "Ub."},
    {AMQP10_END, "amqp:end:list", "."},
    {AMQP10_CLOSE, "amqp:close:list", "."},
    {AMQP10_RECEIVED, "amqp:received:list", ""},
    {AMQP10_ACCEPTED, "amqp:accepted:list", ""},
    {AMQP10_REJECTED, "amqp:rejected:list", "."},
    {AMQP10_RELEASED, "amqp:released:list", ""},
    {AMQP10_MODIFIED, "amqp:modified:list", "bbm"},
    {AMQP10_SOURCE, "amqp:source:list", "suyubmym..."},
    {AMQP10_TARGET, "amqp:target:list", "suyubm."},
    {AMQP10_SASL_INIT, "amqp:sasl-init:list", "Yxs"},
};

// ---- reading ----

static bool has_type(const struct amqp10_value *v, char letter)
{
    static const char LETTERS[AMQP10_OTHER + 1] = {
        [AMQP10_BOOL] = 'b',   [AMQP10_UBYTE] = 'o',  [AMQP10_USHORT] = 'h',
        [AMQP10_UINT] = 'u',   [AMQP10_ULONG] = 'l',  [AMQP10_STRING] = 's',
        [AMQP10_SYMBOL] = 'y', [AMQP10_BINARY] = 'x', [AMQP10_MAP] = 'm'};
    const bool is_mandatory = letter >= 'A' && letter <= 'Z';
    if (v->type == AMQP10_NULL || letter == '.') {
        return !is_mandatory;
    }
    return LETTERS[v->type] == (is_mandatory ? letter - 'A' + 'a' : letter);
}

static const struct layout *find_layout(const struct amqp10_value *descriptor)
{
    for (size_t i = 0; i < sizeof(LAYOUTS) / sizeof(LAYOUTS[0]); i++) {
        if (descriptor->type == AMQP10_ULONG ? descriptor->number == LAYOUTS[i].code
                                             : span_equal(descriptor->bytes, span_str(LAYOUTS[i].name))) {
            return &LAYOUTS[i];
        }
    }
    return NULL;
}

struct span amqp10_next_encoded(struct amqp10_items *items, struct amqp10_value *out)
{
    struct reader start = items->r;
    return amqp10_next(items, out) ? reader_span(&start, reader_left(&start) - reader_left(&items->r))
                                   : span_of(NULL, 0);
}

static enum rc read_composite(struct reader *r, struct amqp10_composite *out)
{
    struct amqp10_value descriptor, list;
    if (!amqp10_read_descriptor(r, &descriptor) || !amqp10_read(r, &list) || list.type != AMQP10_LIST) {
        return RC_MALFORMED;
    }
    const struct layout *layout = find_layout(&descriptor);
    out->code = layout ? layout->code : AMQP10_UNKNOWN;
    struct amqp10_items items = amqp10_items_of(&list);
    for (size_t i = 0; layout && layout->fields[i]; i++) {
        out->encoded[i] = amqp10_next_encoded(&items, &out->fields[i]);
        if (items.r.is_bad || !has_type(&out->fields[i], layout->fields[i])) {
            return RC_MALFORMED;
        }
    }
    return RC_OK;
}

enum rc amqp10_composite_read(struct span encoded, struct amqp10_composite *out)
{
    *out = (struct amqp10_composite){0};
    struct reader r = reader_of(encoded), first = r;
    struct amqp10_value value;
    if (encoded.len == 0 || (amqp10_read(&first, &value) && value.type == AMQP10_NULL)) {
        return RC_OK;
    }
    return read_composite(&r, out);
}

uint32_t amqp10_frame_size(struct span input, uint32_t size_max)
{
    struct reader r = reader_of(input);
    const uint32_t size = reader_u32be(&r), body_at = (uint32_t)reader_u8(&r) * WORD_BYTES;
    const bool is_valid =
        size <= size_max && body_at >= AMQP10_HEADER_BYTES && body_at <= size && reader_u8(&r) <= FRAME_SASL;
    return is_valid ? size : 0;
}

enum rc amqp10_frame_read(struct span input, uint32_t size_max, struct amqp10_frame *out)
{
    *out = (struct amqp10_frame){0};
    if (input.len < AMQP10_HEADER_BYTES) {
        return RC_OK;
    }
    struct reader r = reader_of(input);
    const uint32_t size = reader_u32be(&r), body_at = (uint32_t)reader_u8(&r) * WORD_BYTES;
    const uint8_t type = reader_u8(&r);
    if (amqp10_frame_size(input, size_max) == 0) {
        return RC_INVALID;
    }
    if (input.len < size) {
        return RC_OK;
    }
    out->size = size;
    out->is_sasl = type == FRAME_SASL;
    out->channel = reader_u16be(&r);
    r = reader_of(span_of(input.ptr + body_at, size - body_at));
    if (size > body_at && read_composite(&r, &out->body) != RC_OK) {
        return RC_MALFORMED;
    }
    out->payload = reader_span(&r, reader_left(&r));
    return RC_OK;
}

// ---- writing ----

struct amqp10_writer amqp10_composite_begin(struct buf *to, enum amqp10_code code)
{
    amqp10_put_descriptor(to, (uint8_t)code);
    return (struct amqp10_writer){.to = to, .list_at = amqp10_begin(to)};
}

void amqp10_composite_end(struct amqp10_writer *w)
{
    amqp10_end(w->to, w->list_at, AMQP10_LIST, w->count);
}

static void put_header(struct buf *to, uint8_t type, uint16_t channel)
{
    buf_u32be(to, AMQP10_HEADER_BYTES);
    buf_u8(to, HEADER_WORDS);
    buf_u8(to, type);
    buf_u16be(to, channel);
}

struct amqp10_writer amqp10_frame_begin(struct buf *to, uint16_t channel, enum amqp10_code code)
{
    const size_t at = to->len;
    put_header(to, code >= AMQP10_SASL_MECHANISMS ? FRAME_SASL : FRAME_AMQP, channel);
    struct amqp10_writer w = amqp10_composite_begin(to, code);
    w.frame_at = at;
    return w;
}

void amqp10_frame_end_before(struct amqp10_writer *w, size_t payload_len)
{
    amqp10_composite_end(w);
    buf_patch_u32be(w->to, w->frame_at, (uint32_t)(w->to->len - w->frame_at + payload_len));
}

size_t amqp10_frame_end(struct amqp10_writer *w, struct span payload)
{
    amqp10_composite_end(w);
    buf_span_bytes(w->to, payload);
    const size_t size = w->to->len - w->frame_at;
    buf_patch_u32be(w->to, w->frame_at, (uint32_t)size);
    return size;
}

void amqp10_put_empty_frame(struct buf *to)
{
    put_header(to, FRAME_AMQP, 0);
}

struct buf *amqp10_field(struct amqp10_writer *w)
{
    w->count++;
    return w->to;
}

void amqp10_add_nulls(struct amqp10_writer *w, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        amqp10_add_number(w, AMQP10_NULL, 0);
    }
}

void amqp10_add_flag(struct amqp10_writer *w, bool is_set)
{
    amqp10_put_flag(amqp10_field(w), is_set);
}

void amqp10_add_number(struct amqp10_writer *w, enum amqp10_type type, uint64_t number)
{
    amqp10_put(amqp10_field(w), amqp10_number(type, number));
}

void amqp10_add_encoded(struct amqp10_writer *w, struct span encoded)
{
    if (encoded.len == 0) {
        amqp10_add_nulls(w, 1);
    } else {
        buf_span_bytes(amqp10_field(w), encoded);
    }
}

void amqp10_add_symbols(struct amqp10_writer *w, const char *const *names)
{
    const size_t at = amqp10_begin_array(amqp10_field(w), AMQP10_SYMBOL);
    uint32_t count = 0;
    for (; names[count]; count++) {
        buf_str32be(w->to, span_str(names[count]));
    }
    amqp10_end_array(w->to, at, count);
}

void amqp10_put_text(struct buf *to, struct span text)
{
    const bool is_valid = utf8_is_valid(text);
    amqp10_put_length(to, AMQP10_STRING, text.len);
    for (size_t i = 0; i < text.len; i++) {
        buf_u8(to, is_valid || text.ptr[i] < 0x80 ? text.ptr[i] : '?');
    }
}

void amqp10_add_error_with(struct amqp10_writer *w, const char *condition, const char *description,
                           struct span info)
{
    if (!condition) {
        amqp10_add_nulls(w, 1);
        return;
    }
    struct amqp10_writer error = amqp10_composite_begin(amqp10_field(w), AMQP10_ERROR);
    amqp10_put_symbol(amqp10_field(&error), condition);
    amqp10_put_text(amqp10_field(&error), span_str(description));  // It may quote names that are cut short.
    if (info.len > 0) {
        amqp10_add_encoded(&error, info);
    }
    amqp10_composite_end(&error);
}

void amqp10_add_error(struct amqp10_writer *w, const char *condition, const char *description)
{
    amqp10_add_error_with(w, condition, description, span_of(NULL, 0));
}
