// SPDX-License-Identifier: Apache-2.0
// The routes below /api/stream.
#include "node/http/route.h"

// clang-format off
const struct http_route stream_http_routes[] = {
    {"GET", "stream/connections", route_list, "list_connections", .where = "protocol=Stream"},
    {"GET", "stream/connections/:vhost", route_list, "list_connections", .where = "protocol=Stream vhost"},
    {"GET", "stream/connections/:vhost/:name", route_one, "list_connections",
     .where = "protocol=Stream vhost"},
    {"DELETE", "stream/connections/:vhost/:name", route_close, "close_connection", .inputs = "name"},
    {0},
};
// clang-format on
