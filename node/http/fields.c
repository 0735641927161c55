// SPDX-License-Identifier: Apache-2.0
// Gives a listing's columns the names and the nesting that the API has for them (http_route.fields).
#include "node/http/route.h"

struct field {
    struct span path, column;
};

// Reads the next word of `*fields`. Returns false at their end.
static bool next_field(const char **fields, struct field *out)
{
    const char *word = *fields;
    const size_t len = strcspn(word, " "), path_len = strcspn(word, " =");
    out->path = span_of(word, path_len);
    out->column = path_len < len ? span_of(word + path_len + 1, len - path_len - 1) : out->path;
    *fields = word + len + (word[len] == ' ');
    return len > 0;
}

static void set_field(json_t *object, struct span path, json_t *value)
{
    const char *key = (const char *)path.ptr, *dot = memchr(key, '.', path.len);
    if (!dot) {
        json_object_setn(object, key, path.len, value);
        return;
    }
    const size_t len = (size_t)(dot - key);
    if (!json_object_getn(object, key, len)) {
        json_object_setn_new(object, key, len, json_object());
    }
    json_object_setn(json_object_getn(object, key, len), dot + 1, path.len - len - 1, value);
}

json_t *fields_objects(const char *fields, json_t *rows)
{
    for (size_t i = 0; fields && i < json_array_size(rows); i++) {
        json_t *object = json_object();
        const char *rest = fields;
        for (struct field f; next_field(&rest, &f);) {
            json_t *value =
                json_object_getn(json_array_get(rows, i), (const char *)f.column.ptr, f.column.len);
            if (value) {
                set_field(object, f.path, value);
            }
        }
        json_array_set_new(rows, i, object);
    }
    return rows;
}

json_t *fields_sort_key(const char *fields, const char *field)
{
    for (struct field f; fields && next_field(&fields, &f);) {
        if (span_equal(f.path, span_str(field))) {
            return json_stringn((const char *)f.column.ptr, f.column.len);
        }
    }
    return json_string(field);
}
