// SPDX-License-Identifier: Apache-2.0
// Addresses for outbound HTTP requests, and the parameters that are sent to them. Any thread.
#pragma once
#include "node/base/buf.h"

// The scheme, host and port of an HTTP or HTTPS address. Empty if it is none, or has a user or a blank.
struct span url_origin(const char *url);
bool url_is_https(const char *url);
// Appends "name=value", percent-encoded, and before it "&" unless `form` is empty.
void url_add_parameter(struct buf *form, struct span name, struct span value);
