// SPDX-License-Identifier: Apache-2.0
// The header of HAProxy's PROXY protocol, versions 1 and 2. Pure.
#pragma once
#include "node/base/rc.h"
#include "node/net/protocol.h"

// Parses the header at the start of `in`. On RC_OK, `*size` is its length and `peer` has its addresses,
// unless it carries none (a health check of the proxy). RC_MORE and RC_MALFORMED change nothing.
MUST_USE enum rc proxy_header_parse(struct span in, struct client_peer *peer, size_t *size);

// Writes 4 or 16 bytes as a numeric address. An IPv4-mapped address is written as IPv4.
void address_format(struct span bytes, char host[CLIENT_HOST_BYTES]);
