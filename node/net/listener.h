// SPDX-License-Identifier: Apache-2.0
// The listening socket of an endpoint. It accepts clients while the node's quota of sockets lasts, and closes
// further ones at once, so that clients can never use up the descriptors that disk and peers need.
//
// Thread: the loop's.
#pragma once
#include "node/base/buf.h"
#include "node/net/endpoint.h"
#include <uv.h>

struct net_listener;

// Takes `fd` and one unit of the endpoint's `sockets`; socket_pool_adopt takes both in turn.
typedef void listener_accepted_fn(void *ctx, const struct endpoint *endpoint, int fd);

// Errors are those of listen_socket_open, with a sentence in `error`.
MUST_USE enum rc net_listener_open(uv_loop_t *loop, const struct endpoint *endpoint,
                                   listener_accepted_fn *accepted, void *ctx, struct net_listener **out,
                                   struct buf *error);
// Closes the socket now. The memory is freed in the loop's next turn.
void net_listener_close(struct net_listener *l);
uint16_t net_listener_port(const struct net_listener *l);
// Checks that net_listener_open would succeed, without taking any connection. Any thread.
MUST_USE enum rc net_listener_probe(const struct endpoint *endpoint, struct buf *error);
