// SPDX-License-Identifier: Apache-2.0
// Checks text. Any thread.
#pragma once
#include "node/base/span.h"

bool utf8_is_valid(struct span text);  // RFC 3629.
