// SPDX-License-Identifier: Apache-2.0
// Checks text. Any thread.
#pragma once
#include "node/base/span.h"

bool utf8_is_valid(struct span text);  // RFC 3629.
// At most `bytes_max` bytes from the start of a text, without cutting a character in two.
struct span utf8_start(struct span text, size_t bytes_max);
