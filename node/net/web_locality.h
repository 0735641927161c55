// SPDX-License-Identifier: Apache-2.0
// Whether an HTTP request from a loopback address was also made on this host
// (docs/reference/access-control.md). A browser makes requests for the pages of any site, and a proxy for any
// visitor. These functions can only take the rights of a local client away. Any thread.
#pragma once
#include "node/base/span.h"

struct config_list;

bool web_is_proxy_header(struct span name);
// Whether `allowed`, which is a list of allow_origins, has the origin or "*".
bool web_origin_is_listed(const struct config_list *allowed, struct span origin);
bool web_origin_is_on_loopback(struct span origin);
// For the value of the header Host. A site can point its own name at loopback, and its pages then send no
// Origin with a GET. So this is false for any name with a domain, except those of this host.
bool web_host_is_local(struct span authority, const char *node_name);
