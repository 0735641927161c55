// SPDX-License-Identifier: Apache-2.0
// What a request may hold if it comes from `warrenctl --url` (docs/internals/management-protocol.md).
//
// On the command socket a request is trusted: it names its own caller, and may have the fields that nodes
// send to each other. Over the HTTP port it is a user's input, so it may have only what is listed here.
// Pure; any thread.
#pragma once
#include "node/mgmt/table.h"
#include <jansson.h>

#define OVER_URL_VIA "warrenctl --url"  // The "via" of the caller that the node gives such a request.
#define OVER_URL_CONTENT_TYPE "application/vnd.warren.command"
// Each request has this header. A browser lets no page set one that begins so (Fetch Standard, "forbidden
// request-header").
#define OVER_URL_CLIENT_HEADER "Sec-Warren-Client"
// An HTTP error has this header with the value "no" if the node has not begun the operation.
#define OVER_URL_STARTED_HEADER "Warren-Started"

// Gives the answer that refuses a command by its name, or NULL if the command is open over --url.
json_t *over_url_refuse_verb(const char *verb);
// Gives the answer that refuses a request, or NULL if it may run once it has its caller.
json_t *over_url_refuse(json_t *request);
// Whether a request for `op` may have this option.
bool over_url_takes_option(const struct mgmt_op *op, const char *name);

// The body of a request or an answer is what json_append_line writes. This is its line of JSON.
struct span over_url_line(struct span body);
// Gives the object with its attachment, or NULL if the body is malformed.
json_t *over_url_decode(struct span body);
