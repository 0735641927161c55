// SPDX-License-Identifier: Apache-2.0
// Base64 (RFC 4648, section 4). Any thread.
#pragma once
#include "node/base/buf.h"

void base64_encode(struct span bytes, struct buf *out);
// Appends the decoded bytes. Whitespace is skipped. Returns false if the text is not base64.
MUST_USE bool base64_decode(struct span text, struct buf *out);
