// SPDX-License-Identifier: Apache-2.0
// One pattern of a topic exchange, matched without an exchange. Pure; any thread.
#pragma once
#include "node/base/span.h"

// Words are separated by dots. "*" stands for one word, and "#" for any number of them.
bool topic_pattern_matches(struct span pattern, struct span key);
