// SPDX-License-Identifier: Apache-2.0
// How far apart two words are, for suggesting the one that was meant. Any thread.
#pragma once
#include "node/base/span.h"

enum { EDIT_DISTANCE_BYTES_MAX = 255 };

// The Levenshtein distance, ignoring the case of letters. `b` is at most EDIT_DISTANCE_BYTES_MAX long.
size_t edit_distance(struct span a, struct span b);
