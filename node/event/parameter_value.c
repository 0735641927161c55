// SPDX-License-Identifier: Apache-2.0
#include "node/event/parameter_value.h"
#include "proto/amqp09/table.h"
#include <jansson.h>

enum { DEPTH_MAX = 16 };  // What lies deeper is hidden.
static const char hidden[] = "(hidden)";

static bool suggests_secret(struct span name)
{
    static const char *const words[] = {"pass",   "pwd",        "secret",        "token",
                                        "hash",   "credential", "authorization", "private",
                                        "apikey", "api_key",    "api-key",       "signing"};
    for (size_t i = 0; i < sizeof(words) / sizeof(words[0]); i++) {
        const size_t len = strlen(words[i]);
        for (size_t at = 0; at + len <= name.len; at++) {
            if (strncasecmp((const char *)name.ptr + at, words[i], len) == 0) {
                return true;
            }
        }
    }
    return false;
}

// A password may hold an '@' or a '?' that is not encoded, so only what lies between the last '@' and the
// first '?' is known to be no part of it.
static void put_without_credentials(struct buf *to, struct span text)
{
    const uint8_t *mark = text.len > 0 ? memmem(text.ptr, text.len, "://", 3) : NULL;
    if (!mark) {
        buf_span_bytes(to, text);
        return;
    }
    const size_t scheme_len = (size_t)(mark - text.ptr) + 3;
    size_t start = scheme_len, end = text.len;
    for (size_t at = scheme_len; at < text.len; at++) {
        start = text.ptr[at] == '@' ? at + 1 : start;
        end = (text.ptr[at] == '?' || text.ptr[at] == '#') && at < end ? at : end;
    }
    buf_bytes(to, text.ptr, scheme_len);
    buf_span_bytes(to, start <= end ? span_of(text.ptr + start, end - start) : span_str(hidden));
}

static struct table_value convert(json_t *json, unsigned depth, struct buf *storage);

static void put_members(struct buf *to, json_t *json, unsigned depth)  // NOLINT(misc-no-recursion)
{
    struct buf storage = {0};
    for (size_t i = 0; i < json_array_size(json); i++) {
        const struct table_value item = convert(json_array_get(json, i), depth + 1, &storage);
        array_put(to, &item);
    }
    for (void *at = json_object_iter(json); at; at = json_object_iter_next(json, at)) {
        const struct span key = span_of(json_object_iter_key(at), json_object_iter_key_len(at));
        if (key.len <= UINT8_MAX) {
            const struct table_value value =
                convert(json_object_iter_value(at), suggests_secret(key) ? DEPTH_MAX : depth + 1, &storage);
            table_put(to, key, &value);
        }
    }
    buf_deinit(&storage);
}

// The result may point into `storage`.
static struct table_value convert(json_t *json, unsigned depth,
                                  struct buf *storage)  // NOLINT(misc-no-recursion)
{
    storage->len = 0;
    if (depth >= DEPTH_MAX) {
        return (struct table_value){.type = TABLE_STRING, .bytes = span_str(hidden)};
    }
    if (json_is_object(json) || json_is_array(json)) {
        put_members(storage, json, depth);
        return (struct table_value){.type = json_is_array(json) ? TABLE_ARRAY : TABLE_TABLE,
                                    .bytes = buf_span(storage)};
    }
    if (json_is_string(json)) {
        put_without_credentials(storage, span_of(json_string_value(json), json_string_length(json)));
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
    const struct table_value value = convert(parsed, suggests_secret(parameter) ? DEPTH_MAX : 0, &storage);
    table_put(to, span_str("value"), &value);
    buf_deinit(&storage);
    json_decref(parsed);
}
