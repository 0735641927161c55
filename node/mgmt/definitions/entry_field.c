// SPDX-License-Identifier: Apache-2.0
// Reading the fields of an entry (entry.h).
#include "node/mgmt/definitions/entry.h"
#include <stdlib.h>

json_t *entry_field(json_t *entry, const char *key)
{
    json_t *value = json_object_get(entry, key);
    return json_is_null(value) ? NULL : value;
}

bool entry_is_empty_list(json_t *value)
{
    return json_is_array(value) && json_array_size(value) == 0;
}

static bool wrong_type(const char *key, const char *expected, struct buf *why)
{
    buf_printf(why, "'%s' must be %s", key, expected);
    return false;
}

static bool is_text(json_t *value)
{
    return json_is_string(value) && strlen(json_string_value(value)) == json_string_length(value);
}

bool entry_text(json_t *entry, const char *key, const char **out, struct buf *why)
{
    json_t *value = entry_field(entry, key);
    if (value && !is_text(value)) {
        return wrong_type(key, json_is_string(value) ? "free of NUL characters" : "a string", why);
    }
    if (value) {
        *out = json_string_value(value);
    } else if (!*out) {
        buf_printf(why, "'%s' is missing", key);
    }
    return *out != NULL;
}

bool entry_flag(json_t *entry, const char *key, bool *out, struct buf *why)
{
    json_t *value = entry_field(entry, key);
    if (!value) {
        return true;
    }
    const char *text =
        json_is_boolean(value) ? (json_is_true(value) ? "true" : "false") : json_string_value(value);
    *out = text && strcmp(text, "true") == 0;
    return *out || (text && strcmp(text, "false") == 0) || wrong_type(key, "true or false", why);
}

// ---- tables ----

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

bool entry_table(json_t *entry, const char *key, struct buf *out, struct buf *why)
{
    json_t *value = entry_field(entry, key);
    if (value && !json_is_object(value) && !entry_is_empty_list(value)) {
        return wrong_type(key, "an object", why);
    }
    return put_members(out, value, 0, why) &&
           (out->len <= ENTRY_TABLE_BYTES_MAX || wrong_type(key, "smaller than 512 KiB", why));
}

// ---- tags ----

static void add_tag(struct entry_tags *tags, const char *text, size_t len)
{
    for (; len > 0 && text[0] == ' '; len--) {
        text++;
    }
    while (len > 0 && text[len - 1] == ' ') {
        len--;
    }
    if (len > 0) {
        tags->items = mem_realloc(tags->items, (tags->count + 1) * sizeof(*tags->items));
        tags->items[tags->count++] = mem_strndup(text, len);
    }
}

bool entry_tags(json_t *entry, const char *key, struct entry_tags *out, struct buf *why)
{
    json_t *value = entry_field(entry, key);
    if (is_text(value)) {
        for (const char *rest = json_string_value(value); *rest; rest += *rest == ',') {
            const size_t len = strcspn(rest, ",");
            add_tag(out, rest, len);
            rest += len;
        }
        return true;
    }
    bool ok = !value || json_is_array(value);
    for (size_t i = 0; ok && i < json_array_size(value); i++) {
        json_t *tag = json_array_get(value, i);
        ok = is_text(tag);
        add_tag(out, json_string_value(tag), json_string_length(tag));
    }
    return ok || wrong_type(key, "an array of strings, or a string with commas between them", why);
}

void entry_tags_deinit(struct entry_tags *tags)
{
    for (uint32_t i = 0; i < tags->count; i++) {
        free(tags->items[i]);
    }
    free(tags->items);
}
