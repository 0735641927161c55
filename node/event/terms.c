// SPDX-License-Identifier: Apache-2.0
#include "node/event/terms.h"
#include "node/base/utf8.h"
#include <arpa/inet.h>
#include <ctype.h>
#include <stdio.h>

static bool is_text(struct span bytes)
{
    for (size_t i = 0; i < bytes.len; i++) {
        const uint8_t c = bytes.ptr[i];
        if ((c < ' ' && c != '\n' && c != '\r' && c != '\t') || c == 0x7f) {
            return false;
        }
    }
    return bytes.len > 0 && utf8_is_valid(bytes);
}

void term_put_binary(struct buf *to, struct span bytes)
{
    const bool is_quoted = is_text(bytes);
    buf_printf(to, is_quoted ? "<<\"" : "<<");
    for (size_t i = 0; i < bytes.len; i++) {
        static const char special[] = "\n\r\t\"\\", escaped[] = "nrt\"\\";
        const char *at = is_quoted ? strchr(special, bytes.ptr[i]) : NULL;
        if (!is_quoted) {
            buf_printf(to, i > 0 ? ",%u" : "%u", bytes.ptr[i]);
        } else if (at) {
            buf_printf(to, "\\%c", escaped[at - special]);
        } else {
            buf_u8(to, bytes.ptr[i]);
        }
    }
    buf_printf(to, is_quoted ? "\">>" : ">>");
}

static void put_list(struct buf *to, struct table_reader entries);

// The depth is bounded by TABLE_DEPTH_MAX.
static void put_typed(struct buf *to, const struct table_value *v)  // NOLINT(misc-no-recursion)
{
    buf_printf(to, "%s,", table_type_name(v->type));
    int64_t integer;
    if (table_value_integer(v, &integer)) {
        buf_printf(to, "%lld", (long long)integer);
    } else if (v->type == TABLE_STRING || v->type == TABLE_BINARY) {
        term_put_binary(to, v->bytes);
    } else if (v->type == TABLE_TABLE || v->type == TABLE_ARRAY) {
        put_list(to, v->type == TABLE_TABLE ? table_reader_of(v->bytes) : array_reader_of(v->bytes));
    } else if (v->type == TABLE_DECIMAL) {
        buf_printf(to, "{%u,%u}", v->decimal.scale, v->decimal.digits);
    } else if (v->type == TABLE_TIMESTAMP) {
        buf_printf(to, "%llu", (unsigned long long)v->u);
    } else if (v->type == TABLE_F32 || v->type == TABLE_F64) {
        buf_printf(to, "%.15g", v->type == TABLE_F32 ? (double)v->f32 : v->f64);
    } else {
        buf_printf(to, "%s", v->type != TABLE_BOOL ? "undefined" : v->b ? "true" : "false");
    }
}

// `key` is NULL for an item of an array.
static void put_tuple(struct buf *to, const struct span *key,
                      const struct table_value *v)  // NOLINT(misc-no-recursion)
{
    buf_u8(to, '{');
    if (key) {
        term_put_binary(to, *key);
        buf_u8(to, ',');
    }
    put_typed(to, v);
    buf_u8(to, '}');
}

static void put_list(struct buf *to, struct table_reader entries)  // NOLINT(misc-no-recursion)
{
    buf_u8(to, '[');
    struct span key;
    struct table_value value;
    for (bool is_first = true; table_next(&entries, entries.is_array ? NULL : &key, &value);
         is_first = false) {
        if (!is_first) {
            buf_u8(to, ',');
        }
        put_tuple(to, entries.is_array ? NULL : &key, &value);
    }
    buf_u8(to, ']');
}

void term_put_entry(struct buf *to, struct span key, const struct table_value *value)
{
    put_tuple(to, &key, value);
}

void term_put_entries(struct buf *to, struct span table)
{
    put_list(to, table_reader_of(table));
}

void term_put_address(struct buf *to, struct span numeric)
{
    char text[INET6_ADDRSTRLEN];
    snprintf(text, sizeof(text), "%.*s", (int)numeric.len, (const char *)numeric.ptr);
    uint8_t a[16];
    if (inet_pton(AF_INET, text, a) == 1) {
        buf_printf(to, "{%u,%u,%u,%u}", a[0], a[1], a[2], a[3]);
    } else if (inet_pton(AF_INET6, text, a) == 1) {
        for (size_t i = 0; i < sizeof(a); i += 2) {
            buf_printf(to, "%c%d", i == 0 ? '{' : ',', a[i] << 8 | a[i + 1]);
        }
        buf_u8(to, '}');
    } else {
        buf_span_bytes(to, numeric);
    }
}

void term_put_protocol(struct buf *to, struct span name)
{
    size_t at = name.len;  // Where the version starts.
    while (at > 0 && name.ptr[at - 1] != ' ') {
        at--;
    }
    if (at == 0 || at == name.len || !isdigit(name.ptr[at])) {
        for (size_t i = 0; i < name.len; i++) {
            buf_u8(to, (uint8_t)tolower(name.ptr[i]));
        }
        return;
    }
    const bool is_named = !span_starts_with(name, "AMQP"), is_dotted = memchr(name.ptr, '.', name.len);
    if (is_named) {
        buf_printf(to, "{'%.*s',", (int)at - 1, (const char *)name.ptr);
    }
    buf_u8(to, is_dotted ? '"' : '{');
    for (; at < name.len; at++) {
        buf_u8(to, name.ptr[at] == '-' ? ',' : name.ptr[at]);
    }
    buf_printf(to, "%c%s", is_dotted ? '"' : '}', is_named ? "}" : "");
}
