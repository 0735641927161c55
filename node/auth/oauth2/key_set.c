// SPDX-License-Identifier: Apache-2.0
#include "node/auth/oauth2/key_set.h"
#include "node/base/mem.h"
#include <stdlib.h>

void key_set_deinit(struct key_set *s)
{
    for (uint32_t i = 0; i < s->count; i++) {
        signing_key_release(s->keys[i]);
    }
    free((void *)s->keys);
    *s = (struct key_set){0};
}

static void append(struct key_set *s, struct signing_key *key)
{
    s->keys = (struct signing_key **)mem_realloc((void *)s->keys, (s->count + 1) * sizeof(void *));
    s->keys[s->count++] = key;
}

bool key_set_put(struct key_set *s, struct signing_key *key)
{
    for (uint32_t i = 0; i < s->count; i++) {
        if (strcmp(signing_key_id(s->keys[i]), signing_key_id(key)) == 0) {
            signing_key_release(s->keys[i]);
            s->keys[i] = key;
            return true;
        }
    }
    if (s->count == KEY_SET_MAX) {
        return false;
    }
    append(s, key);
    return true;
}

struct signing_key *key_set_find(const struct key_set *s, const char *id, const char *algorithm)
{
    struct signing_key *found = NULL;
    for (uint32_t i = 0; i < s->count; i++) {
        if (strcmp(signing_key_id(s->keys[i]), id) == 0 &&
            (!found || !signing_key_serves(found, algorithm))) {
            found = s->keys[i];
        }
    }
    return found;
}

bool key_set_parse(struct key_set *s, struct span text, struct buf *why)
{
    assert(s->count == 0);
    json_t *document = json_loadb((const char *)text.ptr, text.len, JSON_DECODE_INT_AS_REAL, NULL);
    const json_t *all = json_object_get(document, "keys");
    const size_t count = json_array_size(all);
    struct buf refusal = {0};
    for (size_t i = 0; i < count && count <= KEY_SET_MAX; i++) {
        const json_t *jwk = json_array_get(all, i);
        const char *id = json_string_value(json_object_get(jwk, "kid"));
        refusal.len = 0;
        struct signing_key *key = signing_key_from_jwk(id ? id : "", jwk, &refusal);
        if (key && signing_key_is_secret(key)) {
            buf_printf(&refusal, "a shared secret must not be published");
            signing_key_release(key);
        } else if (key) {
            append(s, key);
        }
    }
    const bool is_set = json_is_array(all) && count <= KEY_SET_MAX;
    if (!json_is_array(all)) {
        buf_printf(why, "the answer is not JSON with a list of \"keys\"");
    } else if (count == 0) {
        buf_printf(why, "the list of keys is empty");
    } else if (count > KEY_SET_MAX) {
        buf_printf(why, "there are more than %d keys", KEY_SET_MAX);
    } else if (s->count == 0) {
        buf_printf(why, "no key can be used: %.*s", (int)refusal.len, (const char *)refusal.ptr);
    }
    buf_deinit(&refusal);
    json_decref(document);
    return is_set;
}
