// SPDX-License-Identifier: Apache-2.0
// What a token's claims say: whom it is for, when it is valid, and who its bearer is. Any thread.
#pragma once
#include "node/auth/oauth2/settings.h"
#include "node/auth/principal.h"
#include <jansson.h>

// Both return NULL, or why the token is refused.

// Finds the position in `servers` of the resource server that `aud` selects.
MUST_USE const char *claims_find_server(const struct oauth2_settings *settings, const json_t *claims,
                                        uint32_t *server);
// Checks the times, and sets the name, the expiry, the tags and the grants. The name is set first, so that a
// refusal can be logged with it.
MUST_USE const char *claims_to_principal(const struct server_settings *server, const json_t *claims,
                                         int64_t now_ms, uint32_t clock_skew_s, struct principal *user);
