// SPDX-License-Identifier: Apache-2.0
// Outbound HTTP and HTTPS requests, made by libcurl on a thread of their own.
//
// Every request has a deadline and a bound on its answer, and a fetcher has a bound on its requests.
// Redirects are not followed, and the proxy variables of the environment are not read. Connections are kept
// and used again. No error text contains the path, the query or the body of a request.
//
// libcurl is loaded and the thread is started by fetcher_create, so call it only if it is needed.
// Thread: any number of threads may share a fetcher.
#pragma once
#include "node/base/buf.h"
#include "node/config/types.h"

enum {
    FETCH_RUNNING_MAX = 128,           // Requests on the network, each with a socket. Further ones wait.
    FETCH_OWNER_RUNNING_MAX = 32,      // Those of one owner, so that its slow requests leave room for others.
    FETCH_WAITING_MAX = 4096,          // Requests that wait. Further ones are refused.
    FETCH_WAITING_BYTES_MAX = 8 << 20  // Their URLs and bodies.
};

struct fetcher;
struct fetch;

// Strings are borrowed until fetcher_destroy.
struct fetcher_config {
    const char *name;  // Of the thread, in at most 15 bytes.
    // NULL: servers are verified against the system's authorities, as they are without a `cacertfile`.
    // `certfile` is the client's certificate. Note that a zeroed struct verifies nothing.
    const struct config_tls *tls;
    bool is_https_only;
    const char *proxy;  // A URL, or NULL.
};

// Returns NULL, and appends the reason to `error`, if libcurl or the thread cannot be had.
struct fetcher *fetcher_create(const struct fetcher_config *config, struct buf *error);
// Every request must be done or cancelled, except those without `post`, which are dropped.
void fetcher_destroy(struct fetcher *f);

// Valid during `done`.
struct fetch_result {
    // RC_OK for an answer of any status, RC_TIMEOUT, RC_TOO_LARGE, or RC_NOT_CONNECTED for all else.
    enum rc rc;
    const char *error;  // Why there is no answer, such as "Failed to connect to idp port 443 ...". Or "".
    uint32_t status;
    struct span body;
};

// Everything is copied.
struct fetch_request {
    const char *url;
    bool is_post;                 // `form` is then sent as application/x-www-form-urlencoded.
    struct span form;             // Already encoded.
    struct span owner;            // Whom it is for, such as a user's name. Empty: nobody in particular.
    uint32_t delay_ms;            // It starts this much later, and so does its deadline.
    uint32_t timeout_ms;          // For all of it: waiting, connecting, retries and the answer. Not 0.
    uint32_t connect_timeout_ms;  // 0: only `timeout_ms` counts.
    uint32_t answer_bytes_max;
    uint32_t retries;  // How often it is sent again if the server closes the connection without an answer.

    // Called once, unless the request is cancelled, and never from within fetch_start.
    void (*done)(void *ctx, const struct fetch_result *result);
    void *ctx;
    // Brings `done` to the worker that started the request; these are the fields of struct auth_config. If
    // `post` is NULL, `done` runs on the fetcher's thread, and the request cannot be cancelled.
    void (*post)(void *post_ctx, uint32_t worker, void (*fn)(void *arg), void *arg);
    void *post_ctx;
    uint32_t worker;
};

// Returns NULL if too many requests are waiting. The handle is valid until `done` is called.
MUST_USE struct fetch *fetch_start(struct fetcher *f, const struct fetch_request *request);
// Shortens the delay to at most `delay_ms` from now. Returns false if the request has started.
bool fetch_hasten(struct fetch *fetch, uint32_t delay_ms);
// On the request's worker, before `done`, which is then not called.
void fetch_cancel(struct fetch *fetch);
