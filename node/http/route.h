// SPDX-License-Identifier: Apache-2.0
// The routes of the management API (docs/reference/http-api.md), and the handlers that most of them share.
//
// A route names a management operation, which checks the user's permissions. Handlers only translate.
#pragma once
#include "node/http/request.h"

// When a listing answers with a page instead of an array.
enum route_paging {
    ROUTE_PAGED_UNLESS_FILTERED,  // When the query names a page, unless the route has `where`.
    ROUTE_PAGED,                  // When the query names a page. Its `where` needs a listing of worker rows.
    ROUTE_PAGED_ON_DEMAND,        // Likewise, but only with pagination=true. RabbitMQ has no pages there.
};

struct http_route {
    const char *method;
    // Below /api. A segment that starts with ":" is a parameter. ":vhost" becomes the operation's vhost.
    const char *path;
    http_step_fn *run;
    const char *verb;
    // Words separated by spaces. Each adds a value to the operation: "word" as an argument, and "--word" as
    // an option. The value is the path parameter of that name, or else the body's field, or else the query's.
    const char *inputs;
    // For listings: words "column=value" or "column=:parameter", which keep only the rows with that value.
    // "column" alone stands for "column=:column". A column may be a dotted path.
    const char *where;
    const char *filters;  // For route_list: query parameters that a paged request passes on as conditions.
    const char *columns;  // For listings: the columns, separated by spaces. NULL means all.
    const char *stateless_columns;  // The columns under disable_stats=true, if they are fewer.
    // For route_list, if the API's objects differ from the rows: words "field=column", or "column" for a
    // field of that name. A field may be "object.member". Other columns are left out.
    const char *fields;
    // If set, it logs the user in and admits the body itself, and `run` gets that body unparsed.
    http_step_fn *begin;
    enum route_paging paging;
    unsigned status;         // Of a success, for route_change; 0 means 204.
    bool reads_definitions;  // Its body is a definitions file, which has higher limits.
    bool is_public;          // Needs no login. A body is ignored.
    bool reads_login;        // Although it is public, it gets its small body, unparsed.
};

// Each table ends with an empty row. The first matching route is taken.
extern const struct http_route http_node_routes[], http_access_routes[], http_topology_routes[],
    http_client_routes[], http_health_routes[], http_definition_routes[], http_message_routes[],
    http_login_routes[];
extern const struct http_route http_event_routes[], http_command_routes[];
extern const struct http_route http_sign_in_routes[], http_plan_routes[], http_key_routes[];
extern const struct http_route http_federation_routes[], http_shovel_routes[], http_standby_routes[];
// The tables of the client protocols, up to a NULL. They are searched after those above.
extern const struct http_route *const http_protocol_routes[];
const struct http_route *route_table_at(size_t number);  // All of these tables; NULL after the last.

const char *route_param(const struct http_request *r, const char *name);  // NULL if the route has none.
// The same for the name of a queue or an exchange, which may contain a NUL. Empty if the route has none.
struct span route_name(const struct http_request *r, const char *name);
// The route's operation with its vhost and inputs. NULL if an input is missing or wrong (answered).
json_t *route_operation(struct http_request *r);
// Runs route_operation and passes on its answer.
void route_ask(struct http_request *r, http_answer_fn *next);
// Moves the request's JSON object into the operation, with the path parameters added as fields.
void route_add_body(struct http_request *r, json_t *operation);

// ---- Handlers ----

void route_change(struct http_request *r);  // Answers with the route's status, and no body but a report.
void route_put(struct http_request *r);     // Passes the body on. Answers 201 or 204.
void route_object(struct http_request *r);  // Answers with the operation's object.
http_step_fn route_close;  // routes_client.c: closes connections, with the reason from the header X-Reason.
http_answer_fn route_changed;          // The second half of route_change.
http_answer_fn route_object_answered;  // That of route_object.

// body.c. The user is logged in: accepts the request once its body may be read, or refuses it.
void body_admit(struct http_request *r);
// The same with another limit than the route's.
void body_admit_up_to(struct http_request *r, uint64_t max_bytes);
uint64_t body_limit(const struct http_request *r, bool is_definitions);  // As it is configured.
// The body has arrived: parses it into r->json and calls route_run, or refuses the request.
void body_parse(struct http_request *r);
// api.c: runs the route's handler when there is memory for its answer.
void route_run(struct http_request *r);

// console_files.c: answers a request outside /api. `prefix` has been dropped from its path.
void route_console(struct http_request *r, const char *prefix);

// sign_in.c. Answers a request outside /api if it is part of signing in, and otherwise returns false.
bool sign_in_route(struct http_request *r);
// Lets the console's page reach the providers, in addition to what this policy allows.
void sign_in_set_policy(struct http_request *r);
#define HTTP_CONTENT_POLICY                                                                                  \
    "default-src 'self'; img-src 'self' data:; object-src 'none'; frame-ancestors 'none'"
// Sets the header Content-Security-Policy to `own` and the configured one.
void http_set_content_policy(struct http_request *r, const char *own);

// samples.c: the parameters *_age and *_incr.
MUST_USE bool samples_check(struct http_request *r);  // False if one is not valid (answered).
bool samples_are_wanted(const struct http_request *r);
// Adds samples to an object or an array of objects, which it borrows, and calls `next`. Or refuses the
// request.
void samples_add(struct http_request *r, json_t *value, http_step_fn *next);

// fields.c: the `fields` of a route. NULL fields change nothing.
// Takes an array of rows as objects, and gives one of the API's objects.
json_t *fields_objects(const char *fields, json_t *rows);
json_t *fields_sort_key(const char *fields, const char *field);  // Gives the column for a field.

// listing.c
void route_list(struct http_request *r);  // All rows that `where` keeps, or one page of them.
void route_one(struct http_request *r);   // The first such row, or 404.
// A listing operation for all columns. A route without ":vhost" lists all vhosts.
json_t *listing_operation(struct http_request *r, const char *verb);
// Takes such an operation, and gives it back with conditions that are written like a route's `where`. They
// spare the nodes the other rows. They may still send some, so pass the same to listing_objects.
json_t *listing_where(struct http_request *r, json_t *operation, const char *where);
// A listing_operation in the order that the query asks for.
json_t *listing_sorted_operation(struct http_request *r, const char *verb);
// The rows of a successful listing as an array of objects, filtered by `where`, which may be NULL.
json_t *listing_objects(struct http_request *r, json_t *answer, const char *where);
// Names the nodes that did not answer in a header of the response.
void listing_note_missing(struct http_request *r, json_t *answer);
// Answers that the listing lacks the request's object, which `noun` describes.
void listing_not_found(struct http_request *r, json_t *answer, const char *noun);
// Looks for the object as route_one does, and stores it in r->kept before it calls `next`.
void listing_find(struct http_request *r, http_step_fn *next);
// Adds the two lists that RabbitMQ fills only with rates_mode = detailed, and otherwise leaves empty.
static inline void listing_add_detailed_rates(json_t *object, const char *in, const char *out)
{
    json_object_update_new(object, json_pack("{s:[], s:[]}", in, out));
}
// Answers with an object or an array of objects, which it takes, cut down to the query's "columns".
void listing_respond(struct http_request *r, json_t *value);
