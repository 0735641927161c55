// SPDX-License-Identifier: Apache-2.0
// From the claims of a verified token to tags and grants (docs/reference/oauth2.md, "Scopes").
#pragma once
#include "node/auth/oauth2/settings.h"
#include "node/auth/principal.h"
#include <jansson.h>

enum {
    SCOPES_MAX = GRANTS_MAX,       // Different ones with the prefix. A token with more is refused.
    SCOPES_BYTES_MAX = 256 << 10,  // Of their patterns, with the variables replaced. Likewise.
};

// scopes.c. Gives the scopes that count, without their prefix, as the keys of an object. It stops collecting
// once there are more than SCOPES_MAX.
json_t *scopes_collect(const struct server_settings *server, const json_t *claims);

// scope_grants.c. Adds the tags and grants of `scopes`. A scope that cannot be read gives nothing. Returns
// false if there are too many, or if they are too large.
MUST_USE bool scopes_grant(const struct server_settings *server, json_t *scopes, const json_t *claims,
                           struct principal *user);
// Appends one part of a scope as a pattern of node/broker/access/wildcard.h, with a NUL. Returns false if the
// part is malformed, names a claim that is not text, or makes `out` longer than SCOPES_BYTES_MAX.
MUST_USE bool scope_part_pattern(struct span part, const json_t *claims, struct buf *out);

static inline bool scopes_are_regexes(const struct server_settings *server)
{
    return server->scope_syntax && strcmp(server->scope_syntax, "wildcard") != 0;
}
