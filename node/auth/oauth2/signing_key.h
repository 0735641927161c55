// SPDX-License-Identifier: Apache-2.0
// A key that verifies the signatures of tokens. Its type decides which algorithms it serves, so a token
// cannot have a public key taken for a shared secret.
//
// A key never changes once it is made. Any thread.
#pragma once
#include "node/base/buf.h"
#include <jansson.h>

#define SIGNING_ALGORITHMS "RS256|RS384|RS512|PS256|PS384|PS512|ES256|ES384|ES512|EdDSA|HS256|HS384|HS512"

struct signing_key;
struct token;

// These give one hold, or return NULL and append the reason to `why`. The reason never quotes the key.
// A JSON Web Key (RFC 7517). Only its public part is kept.
struct signing_key *signing_key_from_jwk(const char *id, const json_t *jwk, struct buf *why);
// A JSON Web Key as text, or PEM with a public key, a certificate or a private key without a password.
struct signing_key *signing_key_from_text(const char *id, struct span text, struct buf *why);
struct signing_key *signing_key_from_file(const char *id, const char *path, struct buf *why);

struct signing_key *signing_key_hold(struct signing_key *k);
void signing_key_release(struct signing_key *k);  // Accepts NULL.

const char *signing_key_id(const struct signing_key *k);
bool signing_key_is_secret(const struct signing_key *k);
bool signing_key_serves(const struct signing_key *k, const char *algorithm);
// The key must serve the token's algorithm.
MUST_USE bool signing_key_verifies(const struct signing_key *k, const struct token *t);
