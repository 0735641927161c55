// SPDX-License-Identifier: Apache-2.0
// Base64 (RFC 4648, section 4). Any thread.
#pragma once
#include "node/base/buf.h"

#define BASE64_TEXT_BYTES(bytes) (((bytes) + 2) / 3 * 4 + 1)

void base64_encode(struct span bytes, struct buf *out);
// Writes the text and a NUL into BASE64_TEXT_BYTES(bytes.len) bytes, and returns the text's length.
size_t base64_write(struct span bytes, char *text);
// Appends the decoded bytes. Whitespace is skipped. Returns false if the text is not base64.
MUST_USE bool base64_decode(struct span text, struct buf *out);
