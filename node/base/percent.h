// SPDX-License-Identifier: Apache-2.0
// Percent-encoding (RFC 3986, section 2.1). Any thread.
#pragma once
#include "node/base/buf.h"

// The punctuation that percent_encode may leave as it is.
#define PERCENT_UNRESERVED "-._~"
#define PERCENT_FORM "-._"  // For forms, and for names in which a tilde is a separator.

// Appends `text` with an escape for every byte but ASCII letters, digits and those in `kept`.
void percent_encode(struct buf *out, struct span text, const char *kept);
// Appends the escape of one byte.
void percent_put(struct buf *out, uint8_t byte);

// Reads the escape at the front of `text`. Returns false if there is none.
bool percent_read(struct span text, uint8_t *byte);
// Removes an escape or a plain byte from the front of `text`, and gives its value. Returns false if `text` is
// empty, or starts with a percent sign that begins no escape.
MUST_USE bool percent_take(struct span *text, uint8_t *byte);
// Gives the byte that two hexadecimal digits stand for. Returns false if they are no such digits.
MUST_USE bool percent_hex_pair(uint8_t high, uint8_t low, uint8_t *byte);
