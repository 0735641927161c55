// SPDX-License-Identifier: Apache-2.0
// Routes for connections, channels and consumers.
#include "node/http/route.h"
#include "node/mgmt/fields.h"
#include "node/mgmt/json.h"

#define CONSUMERS_OF_CHANNEL "channel_details.name=:name"
#define CONSUMERS_OF_CONNECTION "channel_details.connection_name=:name"
#define CHANNELS_OF_CONNECTION "connection_details.name=:name"

// A node that has not answered may have what was to be closed.
static void on_closed(struct http_request *r, json_t *answer)
{
    if (json_object_get(answer, "missing_nodes")) {
        http_fail(r, 503, "%s, and %s. A connection there may still be open", text_at(answer, "message"),
                  text_at(answer, "warning"));
    } else {
        route_changed(r, answer);
    }
}

void route_close(struct http_request *r)
{
    const char *reason = http_header(r, "X-Reason");
    json_t *operation = route_operation(r);
    operation_add_arg(operation, reason ? reason : "Closed via management plugin");
    http_ask(r, operation, on_closed);
}

static void on_consumers(struct http_request *r, json_t *answer)
{
    json_object_set_new(r->kept, "consumer_details", listing_objects(r, answer, CONSUMERS_OF_CHANNEL));
    listing_add_detailed_rates(r->kept, "publishes", "deliveries");
    listing_respond(r, json_incref(r->kept));
}

static void add_consumers(struct http_request *r)
{
    json_t *operation = listing_operation(r, "list_consumers");
    http_ask(r, listing_where(r, operation, CONSUMERS_OF_CHANNEL), on_consumers);
}

static void get_channel(struct http_request *r)
{
    listing_find(r, add_consumers);
}

static void on_own_consumers(struct http_request *r, json_t *answer)
{
    if (!http_fail_with(r, answer)) {
        listing_respond(r, listing_objects(r, answer, CONSUMERS_OF_CONNECTION));
    }
}

static void list_own_consumers(struct http_request *r)
{
    json_t *operation = listing_sorted_operation(r, "list_consumers");
    http_ask(r, listing_where(r, operation, CONSUMERS_OF_CONNECTION), on_own_consumers);
}

static void consumers_of_connection(struct http_request *r)
{
    listing_find(r, list_own_consumers);
}

static void on_channels(struct http_request *r, json_t *answer)
{
    if (!http_fail_with(r, answer)) {
        listing_respond(r, listing_objects(r, answer, CHANNELS_OF_CONNECTION));
    }
}

static void list_channels(struct http_request *r)
{
    json_t *operation = listing_sorted_operation(r, "list_channels");
    http_ask(r, listing_where(r, operation, CHANNELS_OF_CONNECTION), on_channels);
}

static void channels_of_connection(struct http_request *r)
{
    listing_find(r, list_channels);
}

static void on_sessions(struct http_request *r, json_t *answer)
{
    if (http_fail_with(r, answer)) {
        return;
    }
    json_t *connections = listing_objects(r, answer, "name=:name");
    json_t *sessions = json_object_get(json_array_get(connections, 0), "sessions");
    if (sessions) {
        listing_respond(r, json_incref(sessions));
    } else {
        http_fail(r, 400, "only a connection of AMQP 1.0 has sessions");
    }
    json_decref(connections);
}

static void list_sessions(struct http_request *r)
{
    json_t *operation = listing_operation(r, "list_amqp10_connections");
    http_ask(r, listing_where(r, operation, "name"), on_sessions);
}

static void sessions_of_connection(struct http_request *r)
{
    listing_find(r, list_sessions);
}

// clang-format off
const struct http_route http_client_routes[] = {
    {"GET", "connections", route_list, .verb = "list_connections"},
    {"GET", "vhosts/:vhost/connections", route_list, "list_connections", .where = "vhost"},
    {"GET", "connections/:name", route_one, .verb = "list_connections"},
    {"DELETE", "connections/:name", route_close, "close_connection", .inputs = "name"},
    {"GET", "connections/username/:user", route_list, "list_connections", .where = "user",
     .paging = ROUTE_PAGED},
    {"DELETE", "connections/username/:user", route_close, "close_all_user_connections",
     .inputs = "user"},
    {"GET", "connections/:name/consumers", consumers_of_connection, .verb = "list_connections"},
    {"GET", "connections/:name/channels", channels_of_connection, .verb = "list_connections"},
    {"GET", "connections/:name/sessions", sessions_of_connection, .verb = "list_connections"},
    {"GET", "channels", route_list, .verb = "list_channels"},
    {"GET", "vhosts/:vhost/channels", route_list, "list_channels", .where = "vhost"},
    {"GET", "channels/:name", get_channel, .verb = "list_channels"},
    {"GET", "consumers", route_list, .verb = "list_consumers"},
    {"GET", "consumers/:vhost", route_list, .verb = "list_consumers"},
    {0},
};
// clang-format on
