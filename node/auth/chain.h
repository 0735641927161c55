// SPDX-License-Identifier: Apache-2.0
// Asking the back ends. For the files of node/auth only.
#pragma once
#include "node/auth/auth.h"

struct credentials {
    struct span name, password;
    bool is_certified;                // TLS has proven the name; there is no password.
    const struct principal *renewed;  // Only the step that accepted it is asked. NULL for a first login.
};

const struct login_config *chain_login_config(const struct auth *a);
// As login_password. `how` names the mechanism in the log, and must be static.
MUST_USE enum login_result chain_ask(struct auth *a, const struct login_origin *origin, const char *how,
                                     const struct credentials *c, struct login_wait *w,
                                     struct principal *user);
