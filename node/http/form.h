// SPDX-License-Identifier: Apache-2.0
// Finds a field in a body of the type multipart/form-data (RFC 7578). It copies nothing. Any thread.
#pragma once
#include "node/base/buf.h"

// Whether a Content-Type, which may be NULL, announces such a body.
bool form_is_multipart(const char *content_type);
// Sets `out` to the content of the field, which points into `body`. Returns false, with the reason in `why`,
// if the form is malformed or does not have the field exactly once.
MUST_USE bool form_find(const char *content_type, struct span body, const char *name, struct span *out,
                        struct buf *why);
