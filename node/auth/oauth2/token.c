// SPDX-License-Identifier: Apache-2.0
#include "node/auth/oauth2/token.h"
#include "node/auth/oauth2/signing_key.h"
#include "node/config/key.h"
#include <cjose/base64.h>
#include <ctype.h>
#include <stdlib.h>

struct span token_take(struct span *rest, char separator)
{
    const uint8_t *found = rest->len > 0 ? memchr(rest->ptr, separator, rest->len) : NULL;
    const struct span front = span_of(rest->ptr, found ? (size_t)(found - rest->ptr) : rest->len);
    *rest = found ? span_of(found + 1, rest->len - front.len - 1) : span_of(NULL, 0);
    return front;
}

// The alphabet is checked here, so that cjose only sees what it can take.
bool token_decode_part(struct span text, struct buf *out)
{
    size_t len = 0;
    while (len < text.len && (isalnum(text.ptr[len]) || text.ptr[len] == '-' || text.ptr[len] == '_')) {
        len++;
    }
    const size_t padding = text.len - len;
    if (len == 0 || padding > 2 ||
        (padding > 0 && (text.len % 4 != 0 || memcmp(text.ptr + len, "==", padding) != 0))) {
        return false;
    }
    uint8_t *bytes;
    size_t count;
    if (!cjose_base64url_decode((const char *)text.ptr, len, &bytes, &count, NULL)) {
        return false;
    }
    out->len = 0;
    buf_bytes(out, bytes, count);
    free(bytes);
    return true;
}

json_t *token_encode_part(struct span bytes)
{
    char *text = NULL;
    size_t len = 0;
    const bool is_encoded = bytes.len > 0 && cjose_base64url_encode(bytes.ptr, bytes.len, &text, &len, NULL);
    json_t *value = json_stringn(is_encoded ? text : "", len);
    free(text);
    return value;
}

static json_t *decode_object(struct span part)
{
    struct buf text = {0};
    json_t *value = token_decode_part(part, &text)
                        ? json_loadb((const char *)text.ptr, text.len, JSON_DECODE_INT_AS_REAL, NULL)
                        : NULL;
    buf_deinit(&text);
    if (!json_is_object(value)) {
        json_decref(value);
        return NULL;
    }
    return value;
}

// In base64, an opening brace with a quote or white space behind it starts with "ey" or "ew".
bool token_is_meant(struct span text)
{
    enum { HEADER_BYTES_MIN = 18 };  // {"alg":"none"}
    struct span rest = text;
    return (span_starts_with(text, "ey") || span_starts_with(text, "ew")) &&
           token_take(&rest, '.').len >= HEADER_BYTES_MIN && rest.len > 0;
}

const char *token_parse(struct token *t, struct span text)
{
    *t = (struct token){.text = text};
    if (text.len > TOKEN_BYTES_MAX) {
        return "the token is larger than 64 KiB";
    }
    struct span rest = text;
    const struct span header = token_take(&rest, '.'), claims = token_take(&rest, '.');
    t->signed_part = span_of(text.ptr, header.len + 1 + claims.len);
    t->header = decode_object(header);
    if (json_object_get(t->header, "enc")) {
        return "the token is encrypted, and only signed ones are supported";
    }
    t->claims = t->header ? decode_object(claims) : NULL;
    const json_t *key_id = json_object_get(t->header, "kid");
    if (!t->claims || (key_id && !json_is_string(key_id))) {
        return "the token is malformed";
    }
    t->key_id = json_string_value(key_id);
    t->algorithm = json_string_value(json_object_get(t->header, "alg"));
    if (!t->algorithm || choice_index(span_str(SIGNING_ALGORITHMS), span_str(t->algorithm)) < 0) {
        return "the token is not signed with a supported algorithm";
    }
    if (json_object_get(t->header, "crit")) {
        return "the token needs an extension that is not supported";
    }
    return token_decode_part(rest, &t->signature) ? NULL : "the token's signature is missing or malformed";
}

void token_deinit(struct token *t)
{
    json_decref(t->header);
    json_decref(t->claims);
    buf_deinit(&t->signature);
}
