// SPDX-License-Identifier: Apache-2.0
// Erlang describes a cipher suite by its parts, from which its IANA name follows.
#include "node/config/erlang_settings.h"
#include <ctype.h>

enum { KEY_EXCHANGE, CIPHER, MAC, PRF, PARTS };  // In the order of a tuple, which may lack the last.

static bool read_parts(const struct erlang_term *t, const char *parts[PARTS])
{
    static const char *const names[PARTS] = {"key_exchange", "cipher", "mac", "prf"};
    const bool is_tuple = t->type == ERLANG_TUPLE && t->count <= PARTS;
    for (uint32_t i = 0; i < PARTS; i++) {
        const struct erlang_term *part = is_tuple && i < t->count ? &t->items[i] : erlang_member(t, names[i]);
        if (!part && i == PRF) {
            parts[i] = parts[MAC];
        } else if (part && part->type == ERLANG_ATOM) {
            parts[i] = part->text;
        } else {
            return false;
        }
    }
    return true;
}

const char *erlang_cipher_name(struct node_config *c, const struct erlang_term *t)
{
    if (t->type == ERLANG_STRING || t->type == ERLANG_ATOM) {
        return strlen(t->text) == t->text_len ? t->text : NULL;
    }
    const char *parts[PARTS];
    if (!read_parts(t, parts)) {
        return NULL;
    }
    // Older versions of Erlang write null in place of aead.
    const bool is_aead = strcmp(parts[MAC], "aead") == 0 || strcmp(parts[MAC], "null") == 0;
    const char *hash = parts[is_aead ? PRF : MAC];
    char *name;
    if (strcmp(parts[KEY_EXCHANGE], "any") == 0) {  // TLS 1.3
        name = config_text(c, "tls_%s_%s", parts[CIPHER], hash);
    } else if (strstr(parts[CIPHER], "_ccm")) {
        name = config_text(c, "tls_%s_with_%s", parts[KEY_EXCHANGE], parts[CIPHER]);
    } else {
        name = config_text(c, "tls_%s_with_%s_%s", parts[KEY_EXCHANGE], parts[CIPHER], hash);
    }
    for (char *at = name; *at != '\0'; at++) {
        *at = (char)toupper((unsigned char)*at);
    }
    return name;
}
