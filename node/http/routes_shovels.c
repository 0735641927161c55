// SPDX-License-Identifier: Apache-2.0
// Routes for the state of shovels. They are defined through /api/parameters.
#include "node/http/route.h"

// clang-format off
const struct http_route http_shovel_routes[] = {
    {"GET", "shovels", route_list, .verb = "shovel_status"},
    {"GET", "shovels/:vhost", route_list, "shovel_status", .where = "vhost"},
    {"GET", "shovels/vhost/:vhost/:name", route_one, "shovel_status", .where = "vhost name"},
    {"DELETE", "shovels/vhost/:vhost/:name", route_change, "delete_shovel", .inputs = "name"},
    {"DELETE", "shovels/vhost/:vhost/:name/restart", route_change, "restart_shovel", .inputs = "name"},
    {0},
};
// clang-format on
