// SPDX-License-Identifier: Apache-2.0
// One request to one back end, with its deadline. The cache may answer it, and it shares the query of an
// equal request that is under way on this worker. For the files of node/auth only.
#pragma once
#include "node/auth/service.h"

// What a back end has set in its query. It owns its parts.
struct auth_reply {
    enum auth_verdict verdict;
    char reason[AUTH_REASON_BYTES];
    bool is_reason_public, uses_stored_permissions, hides_name, keeps_secret;
    struct principal principal;
    struct buf identity;
};
void auth_reply_deinit(struct auth_reply *reply);

// Owned by the caller, who sets `done`.
struct auth_request {
    void (*done)(struct auth_request *r, struct auth_reply *reply);  // From auth_turn. It takes `*reply`.
    struct call *call;                                               // NULL unless it is waiting.
    struct list link;
};

// Copies what `asked` holds for the back end to read, and gives `*reply`. If its verdict is AUTH_LATER, it
// owns nothing and `done` follows.
void auth_request_start(struct auth *a, struct config_chain_part part, const struct auth_query *asked,
                        struct auth_request *r, struct auth_reply *reply);
// Accepts one that is not waiting.
void auth_request_cancel(struct auth_request *r);
