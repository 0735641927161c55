// SPDX-License-Identifier: Apache-2.0
// Reading whole decimal numbers from spans. No function accepts white space or an empty text. Any thread.
#pragma once
#include "node/base/rc.h"
#include "node/base/span.h"

// Reads digits and nothing else. Returns false if the number is above `max`.
MUST_USE bool decimal_parse(struct span text, uint64_t max, uint64_t *out);
// The same, but a number above `max` is read as `max`.
MUST_USE bool decimal_parse_capped(struct span text, uint64_t max, uint64_t *out);
// Reads an optional sign and digits. A number whose size is above `max` is read as `max` or `-max`.
MUST_USE bool decimal_parse_signed_capped(struct span text, int64_t max, int64_t *out);
// How many digits `text` starts with.
size_t decimal_digits(struct span text);
