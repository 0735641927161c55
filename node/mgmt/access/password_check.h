// SPDX-License-Identifier: Apache-2.0
// Checks a password for a verb, with the back ends in auth_backends. Thread: worker 0.
#pragma once
#include "node/auth/principal.h"
#include "node/mgmt/operation.h"

// `user` is NULL if the password was refused. It and the name are borrowed for the call.
typedef void password_checked_fn(struct mgmt_request *r, const char *name, const struct principal *user);
// `done` may run inside the call.
void request_check_password(struct mgmt_request *r, const char *name, const char *password,
                            password_checked_fn *done);
