// SPDX-License-Identifier: Apache-2.0
// Factors between units of time. Those that give nanoseconds have 64 bits, so that products do not overflow.
#pragma once
#include <stdint.h>

#define NS_PER_US UINT64_C(1000)
#define NS_PER_MS UINT64_C(1000000)
#define NS_PER_S UINT64_C(1000000000)

enum { US_PER_MS = 1000, MS_PER_S = 1000 };
