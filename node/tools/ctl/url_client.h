// SPDX-License-Identifier: Apache-2.0
// Asks a node over its HTTP port, as the user of a site. It is the third transport beside those of client.h.
// One thread uses a client at a time.
#pragma once
#include "node/tools/ctl/url_transfer.h"

// It borrows the site and the connections.
struct url_client {
    const struct url_site *site;
    struct url_connections *connections;
    size_t host;                 // The one that is asked first. It moves on when that fails.
    bool keeps_to_host;          // No other is tried.
    _Atomic bool shared_is_cut;  // While it is set, a request ends within a moment.
};

// Sends a request and gives its answer. A refused login is an answer with "is_login_refused". Without an
// answer it appends a line for each host that was tried to `why`, and returns one of these:
//
//     RC_NOT_FOUND                   No host has begun the operation.
//     RC_TIMEOUT, RC_NOT_CONNECTED   A host may have carried it out.
//
// A request that may have been carried out goes to no further host, unless it only reads.
MUST_USE enum rc url_client_ask(struct url_client *c, json_t *request, uint64_t deadline_ms, json_t **answer,
                                struct buf *why);
