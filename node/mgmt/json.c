// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/json.h"
#include "node/base/mem.h"
#include "proto/amqp09/table.h"
#include <math.h>
#include <openssl/evp.h>
#include <stdlib.h>

json_t *json_span(struct span s)
{
    json_t *text = json_stringn((const char *)(s.ptr ? s.ptr : (const uint8_t *)""), s.len);
    if (text) {
        return text;
    }
    char *base64 = mem_alloc(s.len * 4 / 3 + 8);
    int n = EVP_EncodeBlock((unsigned char *)base64, s.ptr, (int)s.len);
    text = json_stringn(base64, (size_t)n);
    free(base64);
    return text;
}

json_t *json_text(const char *text)
{
    size_t n = strlen(text);
    json_t *t = json_stringn(text, n);
    for (int cut = 0; !t && cut < 3 && n > 0 && (text[n - 1] & 0x80); cut++) {
        t = json_stringn(text, --n);
    }
    if (t) {
        return t;
    }
    char *plain = mem_strndup(text, strlen(text));
    for (char *p = plain; *p; p++) {
        *p = *p & 0x80 ? '?' : *p;
    }
    t = json_string(plain);
    free(plain);
    return t;
}

static json_t *json_value(const struct table_value *v)
{
    int64_t n;
    if (table_value_integer(v, &n)) {
        return json_integer(n);
    }
    switch (v->type) {
    case TABLE_BOOL:
        return json_boolean(v->b);
    case TABLE_STRING:
    case TABLE_BINARY:
        return json_span(v->bytes);
    case TABLE_F64:
        return isfinite(v->f64) ? json_real(v->f64) : json_null();
    case TABLE_TABLE:
        return json_table(v->bytes);
    case TABLE_ARRAY: {  // An object of type and value: of several of one type RabbitMQ's, too, keeps the
                         // last.
        json_t *o = json_object();
        struct table_reader items = array_reader_of(v->bytes);
        struct table_value item;
        while (table_next(&items, NULL, &item)) {
            json_object_set_new(o, table_type_name(item.type), json_value(&item));
        }
        return o;
    }
    case TABLE_TIMESTAMP:
        return json_integer((json_int_t)v->u);
    default: {
        struct buf b = {0};
        table_value_print(v, &b);
        json_t *text = json_span(buf_span(&b));
        buf_deinit(&b);
        return text;
    }
    }
}

json_t *json_table(struct span table)
{
    json_t *entries = json_array();
    struct table_reader t = table_reader_of(table);
    struct span key;
    struct table_value v;
    while (table_next(&t, &key, &v)) {
        json_array_append_new(
            entries, json_pack("[o, s, o]", json_span(key), table_type_name(v.type), json_value(&v)));
    }
    return entries;
}

static json_t *plain_value(const struct table_value *v)
{
    if (v->type == TABLE_VOID || v->type == TABLE_F32) {
        return v->type == TABLE_F32 && isfinite(v->f32) ? json_real(v->f32) : json_null();
    }
    if (v->type == TABLE_TABLE) {
        return json_table_object(v->bytes);
    }
    if (v->type != TABLE_ARRAY) {
        return json_value(v);
    }
    json_t *items = json_array();
    struct table_reader reader = array_reader_of(v->bytes);
    for (struct table_value item; table_next(&reader, NULL, &item);) {
        json_array_append_new(items, plain_value(&item));
    }
    return items;
}

json_t *json_table_object(struct span table)
{
    json_t *object = json_object();
    struct table_reader reader = table_reader_of(table);
    struct span key;
    for (struct table_value v; table_next(&reader, &key, &v);) {
        json_t *name = json_span(key);
        json_object_set_new(object, json_string_value(name), plain_value(&v));
        json_decref(name);
    }
    return object;
}

static int append_chunk(const char *text, size_t len, void *ctx)
{
    buf_bytes(ctx, text, len);
    return 0;
}

void json_append(struct buf *out, const json_t *value)
{
    json_dump_callback(value, append_chunk, out, JSON_COMPACT | JSON_ENCODE_ANY | JSON_REAL_PRECISION(15));
}

void json_attach(json_t *object, struct span bytes)
{
    json_object_del(object, "attachment_bytes");
    if (bytes.len > 0) {
        json_object_set_new(object, "attachment", json_stringn_nocheck((const char *)bytes.ptr, bytes.len));
    }
}

struct span json_attachment(const json_t *object)
{
    const json_t *bytes = json_object_get(object, "attachment");
    return span_of(json_string_value(bytes), json_string_length(bytes));
}

void json_append_line(struct buf *out, json_t *object)
{
    const struct span bytes = json_attachment(object);
    json_t *line = bytes.len > 0 ? json_copy(object) : json_incref(object);
    if (bytes.len > 0) {
        json_object_del(line, "attachment");
        json_object_set_new(line, "attachment_bytes", json_integer((json_int_t)bytes.len));
    }
    json_append(out, line);
    json_decref(line);
    buf_u8(out, '\n');
    buf_span_bytes(out, bytes);
}

size_t json_announced_bytes(const json_t *object)
{
    return (size_t)json_integer_value(json_object_get(object, "attachment_bytes"));
}

static int rank_of(const json_t *v)
{
    if (!v || json_is_null(v) || (json_is_string(v) && json_string_length(v) == 0)) {
        return 0;
    }
    return json_is_false(v) ? 1 : json_is_true(v) ? 2 : json_is_number(v) ? 3 : json_is_string(v) ? 4 : 5;
}

int json_compare(const json_t *a, const json_t *b)
{
    if (rank_of(a) != rank_of(b)) {
        return rank_of(a) - rank_of(b);
    }
    if (json_is_number(a)) {
        return (json_number_value(a) > json_number_value(b)) - (json_number_value(a) < json_number_value(b));
    }
    return span_compare(span_of(json_string_value(a), json_string_length(a)),
                        span_of(json_string_value(b), json_string_length(b)));
}

json_t *json_field_at(json_t *object, struct span path)
{
    const uint8_t *dot = memchr(path.ptr, '.', path.len);
    const size_t len = dot ? (size_t)(dot - path.ptr) : path.len;
    json_t *value = json_object_getn(object, (const char *)path.ptr, len);
    return dot ? json_field_at(value, span_of(dot + 1, path.len - len - 1)) : value;
}
