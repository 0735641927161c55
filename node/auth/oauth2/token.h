// SPDX-License-Identifier: Apache-2.0
// Takes a signed JSON Web Token (RFC 7519, in the compact form of RFC 7515) apart. Nothing here verifies it.
// Any thread.
#pragma once
#include "node/base/buf.h"
#include <jansson.h>

enum { TOKEN_BYTES_MAX = 64 << 10 };

struct token {
    struct span text, signed_part;  // Borrowed.
    struct buf signature;
    json_t *header, *claims;  // Objects. Their numbers are reals, and no text in them has a NUL.
    const char *algorithm;    // One of SIGNING_ALGORITHMS.
    const char *key_id;       // NULL if the header has none.
};

// Whether the text starts as every token does. If it does not, it is an ordinary password.
bool token_is_meant(struct span text);
// Returns NULL, or why the text is no token that could be verified. `t` needs token_deinit in both cases.
MUST_USE const char *token_parse(struct token *t, struct span text);
void token_deinit(struct token *t);

// Base64url. Decoding replaces the content of `out`, and fails for an empty text.
MUST_USE bool token_decode_part(struct span text, struct buf *out);
json_t *token_encode_part(struct span bytes);

// Removes the text up to the next `separator`, and that, from the front of `rest`.
struct span token_take(struct span *rest, char separator);
// The bytes of a JSON string. Empty for any other value.
static inline struct span token_text(const json_t *value)
{
    return span_of(json_string_value(value), json_string_length(value));
}
