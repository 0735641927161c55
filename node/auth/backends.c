// SPDX-License-Identifier: Apache-2.0
// The list of back ends, in the order in which they are asked (backend.h).
#include "node/auth/backend.h"

#ifndef SAMPLE_BACKENDS  // The test server has more (tests/samples).
#define SAMPLE_BACKENDS(X)
#endif

// clang-format off
#define BACKENDS(X) \
    X(internal) \
    SAMPLE_BACKENDS(X)
// clang-format on

#define DECLARE(name) extern const struct auth_backend name##_backend;
BACKENDS(DECLARE)
#define ADDRESS(name) &name##_backend,
const struct auth_backend *const auth_backends[] = {BACKENDS(ADDRESS) NULL};
