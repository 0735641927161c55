// SPDX-License-Identifier: Apache-2.0
#include "node/broker/json_table.h"
#include "proto/amqp09/table.h"

static bool put_members(struct buf *to, json_t *container, int depth, struct buf *why);

// `key` is NULL for an item of an array.
static bool put_value(struct buf *to, const struct span *key, json_t *json, int depth, struct buf *why)
{
    struct table_value v = {.type = TABLE_VOID};
    struct buf nested = {0};
    bool ok = true;
    if (json_is_object(json) || json_is_array(json)) {
        ok = put_members(&nested, json, depth + 1, why);
        v = (struct table_value){.type = json_is_array(json) ? TABLE_ARRAY : TABLE_TABLE,
                                 .bytes = buf_span(&nested)};
    } else if (json_is_string(json)) {
        v = (struct table_value){.type = TABLE_STRING,
                                 .bytes = span_of(json_string_value(json), json_string_length(json))};
    } else if (json_is_integer(json)) {
        v = (struct table_value){.type = TABLE_I64, .i = json_integer_value(json)};
    } else if (json_is_real(json)) {
        v = (struct table_value){.type = TABLE_F64, .f64 = json_real_value(json)};
    } else if (json_is_boolean(json)) {
        v = (struct table_value){.type = TABLE_BOOL, .b = json_is_true(json)};
    }
    if (key) {
        table_put(to, *key, &v);
    } else {
        array_put(to, &v);
    }
    buf_deinit(&nested);
    return ok;
}

static bool put_members(struct buf *to, json_t *container, int depth, struct buf *why)
{
    if (depth >= TABLE_DEPTH_MAX) {
        buf_printf(why, "arguments are nested more than %d levels deep", TABLE_DEPTH_MAX);
        return false;
    }
    for (size_t i = 0; i < json_array_size(container); i++) {
        if (!put_value(to, NULL, json_array_get(container, i), depth, why)) {
            return false;
        }
    }
    for (void *at = json_object_iter(container); at; at = json_object_iter_next(container, at)) {
        const struct span key = span_of(json_object_iter_key(at), json_object_iter_key_len(at));
        if (key.len > UINT8_MAX) {
            buf_printf(why, "a key has at most %d bytes", UINT8_MAX);
            return false;
        }
        if (!put_value(to, &key, json_object_iter_value(at), depth, why)) {
            return false;
        }
    }
    return true;
}

bool json_put_table(const json_t *object, struct buf *to, struct buf *why)
{
    return put_members(to, (json_t *)object, 0, why);
}
