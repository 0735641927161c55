// SPDX-License-Identifier: Apache-2.0
// What a node knows of one identity provider: its keys, its issuer and its token endpoint.
//
// The keys are downloaded at the start, at an interval, and when a token names an unknown one. However many
// tokens do that, there is one download at a time and at most one in PROVIDER_PAUSE_MS. A download that
// fails changes nothing, and one that succeeds replaces all downloaded keys.
//
// Thread: any. A provider lasts as long as the process.
#pragma once
#include "node/auth/oauth2/settings.h"
#include "node/auth/oauth2/signing_key.h"
#include "node/base/env.h"
#include "node/base/list.h"
#include "node/net/fetch.h"

enum { PROVIDER_PAUSE_MS = 2000, PROVIDER_ERROR_BYTES = 400 };

struct provider;

struct provider_config {
    const struct provider_settings *settings;
    const struct clock *clock;
    uint32_t refresh_s;
    void (*downloaded)(void *ctx);  // After each attempt, on the provider's thread.
    void *ctx;
};
// Returns NULL and appends the reason to `error` if a key file or libcurl cannot be used.
struct provider *provider_open(const struct provider_config *config, struct buf *error);
void provider_start(struct provider *p);  // Starts the downloads, if it has an address for them.

// Gives a hold, or NULL. Configured and added keys come before downloaded ones.
struct signing_key *provider_find_key(struct provider *p, const char *id, const char *algorithm);
MUST_USE bool provider_add_key(struct provider *p, struct signing_key *key);  // As key_set_put.
// `issuer` is NULL for a token without one.
bool provider_accepts_issuer(struct provider *p, const char *issuer);
// Gives a copy of the configured or discovered address, or NULL.
char *provider_token_endpoint(struct provider *p);
struct fetcher *provider_fetcher(struct provider *p);  // NULL if the node never contacts it.
// Why the last download failed. Empty if it did not.
void provider_last_error(struct provider *p, char out[PROVIDER_ERROR_BYTES]);

// Owned by the caller, who sets `done`.
struct key_wait {
    // Called once, on the provider's thread and under its lock, when the next download has ended.
    void (*done)(struct key_wait *w);
    bool was_late;  // That download had begun before the wait, and so may lack the newest key.
    bool has_failed;
    struct list link;
};
// Asks for a download. Returns false if the provider has no address for one.
MUST_USE bool provider_await_keys(struct provider *p, struct key_wait *w);
// Returns false if `done` has been called already.
MUST_USE bool provider_cancel_wait(struct provider *p, struct key_wait *w);
