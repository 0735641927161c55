// SPDX-License-Identifier: Apache-2.0
// Values as text (json.h). It is the text that json_dumps gives, but for reals with fewer digits. That
// function takes several times as long, since it looks for cycles and formats each number and character by
// itself.
#include "node/mgmt/json.h"
#include "node/mgmt/json_literal.h"
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

enum { COMPACT = -1, INDENT_SPACES = 2 };

static void put_integer(struct buf *out, json_int_t value)
{
    char digits[20];
    size_t at = sizeof(digits);
    uint64_t rest = value < 0 ? -(uint64_t)value : (uint64_t)value;
    do {
        digits[--at] = (char)('0' + rest % 10);
        rest /= 10;
    } while (rest > 0);
    if (value < 0) {
        buf_u8(out, '-');
    }
    buf_bytes(out, digits + at, sizeof(digits) - at);
}

// jansson prints a real with 17 digits, which gives 0.10000000000000001. This takes fewer where they name the
// same double.
static void put_real(struct buf *out, const json_t *real)
{
    const double value = json_real_value(real);
    // Rates have one decimal, and a listing has many.
    if (!signbit(value) && value < 1e14 && round(value * 10) / 10 == value) {
        const json_int_t tenths = llround(value * 10);
        put_integer(out, tenths / 10);
        buf_bytes(out, (char[]){'.', (char)('0' + tenths % 10)}, 2);
        return;
    }
    char exact[40], shorter[40];
    const size_t len = json_dumpb(real, exact, sizeof(exact), JSON_ENCODE_ANY);
    assert(len <= sizeof(exact));
    for (int digits = 15; digits < 17 && len > 16; digits++) {
        snprintf(shorter, sizeof(shorter), "%.*g", digits, value);
        if (strtod(shorter, NULL) == value && strpbrk(shorter, ".e")) {
            buf_span_bytes(out, span_str(shorter));
            return;
        }
    }
    buf_bytes(out, exact, len);
}

static void break_line(struct buf *out, int depth)
{
    if (depth != COMPACT) {
        buf_printf(out, "\n%*s", depth * INDENT_SPACES, "");
    }
}

static void put_value(struct buf *out, json_t *value, int depth);

static void put_members(struct buf *out, json_t *container, int depth)
{
    const int inner = depth == COMPACT ? COMPACT : depth + 1;
    const size_t count = json_is_array(container) ? json_array_size(container) : json_object_size(container);
    void *member = json_object_iter(container);
    for (size_t i = 0; i < count; i++) {
        if (i > 0) {
            buf_u8(out, ',');
        }
        break_line(out, inner);
        if (member) {
            json_literal_write(out, span_of(json_object_iter_key(member), json_object_iter_key_len(member)));
            buf_bytes(out, ": ", depth == COMPACT ? 1 : 2);
            put_value(out, json_object_iter_value(member), inner);
            member = json_object_iter_next(container, member);
        } else {
            put_value(out, json_array_get(container, i), inner);
        }
    }
    break_line(out, count > 0 ? depth : COMPACT);
}

static void put_value(struct buf *out, json_t *value, int depth)
{
    switch (json_typeof(value)) {
    case JSON_OBJECT:
    case JSON_ARRAY:
        buf_u8(out, json_is_array(value) ? '[' : '{');
        put_members(out, value, depth);
        buf_u8(out, json_is_array(value) ? ']' : '}');
        break;
    case JSON_STRING:
        json_literal_write(out, json_bytes(value));
        break;
    case JSON_INTEGER:
        put_integer(out, json_integer_value(value));
        break;
    case JSON_REAL:
        put_real(out, value);
        break;
    default:
        buf_span_bytes(out, span_str(json_is_null(value) ? "null" : json_is_true(value) ? "true" : "false"));
    }
}

void json_append(struct buf *out, const json_t *value)
{
    if (value) {
        put_value(out, (json_t *)value, COMPACT);  // jansson's iterators take no constant value.
    }
}

void json_append_indented(struct buf *out, const json_t *value)
{
    if (value) {
        put_value(out, (json_t *)value, 0);
    }
}
