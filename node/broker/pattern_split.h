// SPDX-License-Identifier: Apache-2.0
// Cuts a regular expression that is a long list of alternatives into two shorter ones.
//
// A name matches "A(x|y)B" exactly if it matches "A(x)B" or "A(y)B", and it matches "^(?!x|y)B" exactly if it
// matches both "^(?!x)B" and "^(?!y)B".
#pragma once
#include "node/base/buf.h"

enum pattern_split { SPLIT_NONE, SPLIT_EITHER, SPLIT_BOTH };

// `text` must be a valid pattern. Appends the halves, each with a NUL, unless the result is SPLIT_NONE. That
// is the result for all syntax in which a cut could change the meaning, such as back references.
enum pattern_split pattern_split(const char *text, struct buf halves[2]);
