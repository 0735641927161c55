// SPDX-License-Identifier: Apache-2.0
// The strings of JSON text (RFC 8259, section 7). jansson makes several calls for each of their bytes, which
// is most of the cost of a message's body. These functions take eight bytes at a time. Pure; any thread.
#pragma once
#include "node/base/buf.h"

// Appends the text in quotation marks, with the escapes that jansson writes. It does not check for UTF-8.
void json_literal_write(struct buf *out, struct span text);
// The position of the closing quotation mark of the string whose content begins at `at`, or the end of
// `json`.
size_t json_literal_end(struct span json, size_t at);
// Appends what the content between the quotation marks stands for. Returns false if it is not valid.
MUST_USE bool json_literal_read(struct span content, struct buf *out);
size_t json_literal_count_controls(struct span text);  // The bytes below a space.
