// SPDX-License-Identifier: Apache-2.0
// Routes for federation links, and for the links of all kinds.
#include "node/http/route.h"

// clang-format off
const struct http_route http_federation_routes[] = {
    {"GET", "links", route_list, .verb = "list_links"},
    {"GET", "federation-links", route_list, .verb = "federation_status"},
    {"GET", "federation-links/state/down", route_list, "federation_status", .where = "status=error"},
    {"GET", "federation-links/:vhost", route_list, "federation_status", .where = "vhost"},
    {"GET", "federation-links/:vhost/state/down", route_list, "federation_status", .where = "vhost status=error"},
    // The node is ignored, because a link keeps its id when it moves.
    {"GET", "federation-links/vhost/:vhost/:id/:any_node/restart", route_one, "federation_status", .where = "vhost id"},
    {"DELETE", "federation-links/vhost/:vhost/:id/:any_node/restart", route_change, "restart_federation_link",
     .inputs = "id"},
    {0},
};
// clang-format on
