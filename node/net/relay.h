// SPDX-License-Identifier: Apache-2.0
// Puts an endpoint in front of a server that wants a socket of its own, such as an HTTP library.
//
// The relay accepts clients and does the PROXY header, TLS and limits like any other listener. For each
// client it then hands the server one end of a socket pair, and copies plain bytes between the two. A client
// takes three descriptors, which the endpoint's quota of sockets must allow for.
//
// Thread: the loop's.
#pragma once
#include "node/base/buf.h"
#include "node/net/endpoint.h"
#include <uv.h>

struct relay;

// Takes `fd`, a non-blocking Unix socket. `peer` is valid during the call only.
typedef void relay_adopt_fn(void *ctx, int fd, const struct client_peer *peer);

// `endpoint` is copied; its `protocol` is not used. `name` is for log lines, such as "HTTPS". Errors are
// those of net_listener_open.
MUST_USE enum rc relay_open(uv_loop_t *loop, const struct endpoint *endpoint, const char *name,
                            relay_adopt_fn *adopt, void *ctx, struct relay **out, struct buf *error);
uint16_t relay_port(const struct relay *r);
// Drops all clients. The memory is freed in the loop's next turn.
void relay_close(struct relay *r);
