// SPDX-License-Identifier: Apache-2.0
#include "node/event/parameter_value.h"
#include "node/event/secret_filter.h"
#include "proto/amqp09/table.h"
#include <jansson.h>

static struct table_value convert(json_t *json, struct buf *storage);

static void put_members(struct buf *to, json_t *json)  // NOLINT(misc-no-recursion)
{
    struct buf storage = {0};
    for (size_t i = 0; i < json_array_size(json); i++) {
        const struct table_value item = convert(json_array_get(json, i), &storage);
        array_put(to, &item);
    }
    for (void *at = json_object_iter(json); at; at = json_object_iter_next(json, at)) {
        const struct span key = span_of(json_object_iter_key(at), json_object_iter_key_len(at));
        if (key.len <= UINT8_MAX) {
            const struct table_value value = convert(json_object_iter_value(at), &storage);
            table_put(to, key, &value);
        }
    }
    buf_deinit(&storage);
}

// The result may point into `storage`.
static struct table_value convert(json_t *json, struct buf *storage)  // NOLINT(misc-no-recursion)
{
    storage->len = 0;
    if (json_is_object(json) || json_is_array(json)) {
        put_members(storage, json);
        return (struct table_value){.type = json_is_array(json) ? TABLE_ARRAY : TABLE_TABLE,
                                    .bytes = buf_span(storage)};
    }
    if (json_is_string(json)) {
        buf_span_bytes(storage, span_of(json_string_value(json), json_string_length(json)));
        return (struct table_value){.type = TABLE_STRING, .bytes = buf_span(storage)};
    }
    return json_is_integer(json)   ? (struct table_value){.type = TABLE_I64, .i = json_integer_value(json)}
           : json_is_real(json)    ? (struct table_value){.type = TABLE_F64, .f64 = json_real_value(json)}
           : json_is_boolean(json) ? (struct table_value){.type = TABLE_BOOL, .b = json_is_true(json)}
                                   : (struct table_value){.type = TABLE_VOID};
}

void parameter_value_put(struct buf *to, struct span parameter, const char *json)
{
    json_t *parsed = json_loads(json, JSON_DECODE_ANY | JSON_ALLOW_NUL, NULL);
    struct buf storage = {0};
    json_t *shown = secret_filter(parameter, parsed);
    const struct table_value value = convert(shown, &storage);
    table_put(to, span_str("value"), &value);
    buf_deinit(&storage);
    json_decref(shown);
    json_decref(parsed);
}
