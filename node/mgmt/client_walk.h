// SPDX-License-Identifier: Apache-2.0
// A walk over the clients of one worker that can pause after each connection, channel or consumer.
//
// What exists during the whole walk is visited once. Thread: that worker. The walk must not move in memory,
// and must be stepped to its end.
#pragma once
#include "node/session/session.h"

// Any function may be NULL.
struct client_visitor {
    void (*session)(void *ctx, struct session *session);
    channel_info_fn *channel;
    consumer_info_fn *consumer;
    consumer_lag_fn *lag;
    const char *realm;  // Unless it is NULL, only the clients with this auth_realm are visited.
};

// A zeroed walk is at its end.
struct client_walk {
    struct client_visitor visitor;
    void *ctx;
    struct map_cursor sessions;
    const struct session_protocol *protocol;  // Of the session that `channels` is in, or NULL.
    struct channel_cursor channels;
};

// `sessions` may be NULL. The visitor is copied.
void client_walk_begin(struct client_walk *w, struct session_service *sessions,
                       const struct client_visitor *visitor, void *ctx);
bool client_walk_step(struct client_walk *w);  // Returns false when the walk is over.
