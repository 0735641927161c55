// SPDX-License-Identifier: Apache-2.0
// Reading the fields of an entry (entry.h).
#include "node/broker/json_table.h"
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

bool entry_table(json_t *entry, const char *key, struct buf *out, struct buf *why)
{
    json_t *value = entry_field(entry, key);
    if (value && !json_is_object(value) && !entry_is_empty_list(value)) {
        return wrong_type(key, "an object", why);
    }
    return json_put_table(value, out, why) &&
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
