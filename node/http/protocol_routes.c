// SPDX-License-Identifier: Apache-2.0
// The tables of routes that client protocols bring (docs/internals/adding-a-protocol.md).
#include "node/http/route.h"
#include "node/protocol/protocol_list.h"

#define NOTHING(name)
#define DECLARE(name) extern const struct http_route name##_http_routes[];
PROTOCOL_LIST(NOTHING, DECLARE)
#define ADDRESS(name) name##_http_routes,
const struct http_route *const http_protocol_routes[] = {PROTOCOL_LIST(NOTHING, ADDRESS) NULL};
