// SPDX-License-Identifier: Apache-2.0
// The functions for keys with a length, which Jansson 2.13 of Ubuntu 22.04 lacks. With that version the
// Makefile puts this file before every other.
//
// Its keys end at a NUL byte. So that two keys never become one there, a NUL is stored as the bytes C0 80.
// These are not valid UTF-8, and the functions that check a key refuse them.
#pragma once
#include <jansson.h>
#include <string.h>

#if JANSSON_VERSION_HEX < 0x020e00

// The caller frees the result. Jansson's functions fail for the NULL that a lack of memory gives.
static inline char *old_jansson_key(const char *key, size_t len)
{
    char *text = key ? malloc(2 * len + 1) : NULL;
    if (!text) {
        return NULL;
    }
    size_t used = 0;
    for (size_t i = 0; i < len; i++) {
        if (key[i] == '\0') {
            text[used++] = '\xc0';
            text[used++] = '\x80';
        } else {
            text[used++] = key[i];
        }
    }
    text[used] = '\0';
    return text;
}

static inline json_t *json_object_getn(const json_t *object, const char *key, size_t len)
{
    char *text = old_jansson_key(key, len);
    json_t *value = json_object_get(object, text);
    free(text);
    return value;
}

static inline int json_object_setn_new(json_t *object, const char *key, size_t len, json_t *value)
{
    char *text = old_jansson_key(key, len);
    const int result = json_object_set_new(object, text, value);
    free(text);
    return result;
}

static inline int json_object_setn_new_nocheck(json_t *object, const char *key, size_t len, json_t *value)
{
    char *text = old_jansson_key(key, len);
    const int result = json_object_set_new_nocheck(object, text, value);
    free(text);
    return result;
}

static inline int json_object_setn(json_t *object, const char *key, size_t len, json_t *value)
{
    return json_object_setn_new(object, key, len, json_incref(value));
}

static inline int json_object_deln(json_t *object, const char *key, size_t len)
{
    char *text = old_jansson_key(key, len);
    const int result = json_object_del(object, text);
    free(text);
    return result;
}

static inline size_t json_object_iter_key_len(void *iterator)
{
    return iterator ? strlen(json_object_iter_key(iterator)) : 0;
}

#endif
