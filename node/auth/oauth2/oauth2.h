// SPDX-License-Identifier: Apache-2.0
// The OAuth 2 back end's state on a node, for the verb that adds keys and for the console's sign-in.
// Thread: any. It lasts as long as the process.
#pragma once
#include "node/auth/oauth2/provider.h"

struct auth_backend;
struct oauth2;

extern const struct auth_backend oauth2_backend;

const struct oauth2_settings *oauth2_settings(const struct oauth2 *o);
// The provider of the resource server at a position of the settings' `servers`.
struct provider *oauth2_provider(const struct oauth2 *o, uint32_t server);
