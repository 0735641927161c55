// SPDX-License-Identifier: Apache-2.0
// What a back end implements. To add one, define NAME_backend and add NAME to the list in backends.c.
//
// The back ends are asked in the order of that list until one accepts. One that refuses, fails or times out
// passes the login on to the next, and behind the last it is denied.
//
// Thread: the worker's. No function may block.
#pragma once
#include "node/auth/auth.h"

enum { AUTH_TIMEOUT_MS = 5000 };  // Half of a client's default time for its handshake.

// Of several refusals, the log names the one that comes last here.
enum auth_verdict {
    AUTH_UNKNOWN_USER,
    AUTH_REFUSED,
    AUTH_FAILED,  // The back end could not find out.
    AUTH_ACCEPTED,
    AUTH_LATER,  // It will call auth_answer.
};

// One question to one back end. It is valid until the back end has answered or `cancel` has returned.
struct auth_query {
    struct span name, secret;
    bool is_certified;  // TLS has proven the name, and there is no secret.
    const struct auth_config *config;

    // The back end may set the rest.
    struct principal principal;    // It starts with the given name, if that is a valid one, and no rights.
    bool uses_stored_permissions;  // Those stored under the principal's name apply, and not its grants.
    uint32_t timeout_ms;           // Read when `check` returns AUTH_LATER. It starts as AUTH_TIMEOUT_MS.
    void *ctx;
};

struct auth_backend {
    const char *name;
    bool renews;  // A connection may present a new secret, which `check` is then given.
    // Optional. Returns the back end's state on this worker, which `stop` frees.
    void *(*start)(const struct auth_config *config);
    void (*stop)(void *state);
    enum auth_verdict (*check)(void *state, struct auth_query *q);
    // The query has timed out or its client is gone, so it must not be answered. Needed with AUTH_LATER.
    void (*cancel)(void *state, struct auth_query *q);
    // Optional, as auth_reload. It is called whenever stored users or permissions have changed.
    bool (*reload)(struct broker *b, struct principal *user);
};

// Answers a query after `check` has returned AUTH_LATER. It calls nothing back.
void auth_answer(struct auth_query *q, enum auth_verdict verdict);

extern const struct auth_backend *const auth_backends[];  // Up to a NULL.
