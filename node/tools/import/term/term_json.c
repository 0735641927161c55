// SPDX-License-Identifier: Apache-2.0
// Terms as JSON (term_json.h).
#include "node/tools/import/term/term_json.h"

json_t *term_json_text(const struct term *t)
{
    struct buf text = {0};
    json_t *value = NULL;
    if (term_put_text(t, &text)) {
        value = json_stringn(text.len > 0 ? (const char *)text.ptr : "", text.len);
    }
    buf_deinit(&text);
    return value;
}

static bool set_pair(json_t *object, const struct term pair[2])
{
    json_t *key = term_json_text(&pair[0]);
    const char *name = json_string_value(key);
    const size_t len = json_string_length(key);
    // In a list, the first of equal keys counts.
    const bool ok = key && (json_object_getn(object, name, len) ||
                            json_object_setn_new(object, name, len, term_json(&pair[1])) == 0);
    json_decref(key);
    return ok;
}

json_t *term_json_object(const struct term *t)
{
    if (!term_is(t, TERM_MAP) && !term_is(t, TERM_LIST)) {
        return NULL;
    }
    for (uint32_t i = 0; t->type == TERM_LIST && i < t->count; i++) {
        // RabbitMQ 3.8 has [{}] for an empty object.
        if (!term_is_tuple(term_at(t, i), 2) && !term_is_tuple(term_at(t, i), 0)) {
            return NULL;
        }
    }
    json_t *object = json_object();
    const struct term *pair;
    for (uint32_t pos = 0; (pair = term_next_pair(t, &pos));) {
        if (!set_pair(object, pair)) {
            json_decref(object);
            return NULL;
        }
    }
    return object;
}

static json_t *of_list(const struct term *list)
{
    json_t *array = json_array();
    for (uint32_t i = 0; i < list->count; i++) {
        if (json_array_append_new(array, term_json(term_at(list, i))) != 0) {
            json_decref(array);
            return NULL;
        }
    }
    return array;
}

static json_t *of_big(const struct term *t)
{
    double magnitude = 0;
    for (uint32_t i = t->count - 1; i > 0; i--) {
        magnitude = magnitude * 256 + t->bytes[i];
    }
    return json_real(t->bytes[0] ? -magnitude : magnitude);
}

json_t *term_json(const struct term *t)
{
    bool flag = false;
    if (term_bool(t, &flag)) {
        return json_boolean(flag);
    }
    switch (t ? t->type : TERM_OPAQUE) {
    case TERM_INTEGER:
        return json_integer(t->integer);
    case TERM_BIG:
        return of_big(t);
    case TERM_FLOAT:
        return json_real(t->real);
    case TERM_ATOM:
    case TERM_BINARY:
        return term_is_atom(t, "null") ? json_null() : term_json_text(t);
    case TERM_LIST:
        return term_is(term_at(t, 0), TERM_TUPLE) ? term_json_object(t) : of_list(t);
    case TERM_MAP:
        return term_json_object(t);
    default:
        return NULL;
    }
}
