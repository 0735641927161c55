// SPDX-License-Identifier: Apache-2.0
// The samples' lines in the node's registries. This header is put in front of each file that
// SAMPLE_REGISTRIES in tests/tests.mk names, and defines the macros that continue their lists.
#pragma once

#define SAMPLE_QUEUE_TYPES(SHARED, DRIVEN) SHARED(latest) DRIVEN(echo)
#define SAMPLE_ENGINES(X) X(unanimous)
#define SAMPLE_BACKENDS(X) X(sample)
#define SAMPLE_PROTOCOLS(PLAIN, WITH_ROUTES) WITH_ROUTES(sample)
#define SAMPLE_ENCODINGS(X) X(sample)
