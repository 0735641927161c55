// SPDX-License-Identifier: Apache-2.0
// A list of signing keys. A zeroed one is empty. Thread: one at a time.
#pragma once
#include "node/auth/oauth2/signing_key.h"

enum { KEY_SET_MAX = 1024 };

struct key_set {
    struct signing_key **keys;  // One hold on each.
    uint32_t count;
};

void key_set_deinit(struct key_set *s);
// Takes the key, which replaces one with the same id. Returns false, and takes nothing, if the set is full.
MUST_USE bool key_set_put(struct key_set *s, struct signing_key *key);
// Keys of different types may share an id (RFC 7517 §4.5), so one that serves the algorithm is preferred.
// The result is borrowed, and is NULL if no key has the id.
struct signing_key *key_set_find(const struct key_set *s, const char *id, const char *algorithm);
// Reads a published JWK Set into an empty set. Keys that cannot verify tokens are left out, and so are shared
// secrets, which would not be secret. Returns false if the text is no such set. Whenever no key remains, it
// appends the reason to `why`.
MUST_USE bool key_set_parse(struct key_set *s, struct span text, struct buf *why);
