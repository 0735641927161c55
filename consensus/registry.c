// SPDX-License-Identifier: Apache-2.0
// The registry of engines. A new engine is one line behind the last engine, which names the NAME_ops of its
// folder (docs/internals/adding-a-consensus-engine.md).
#include "consensus/consensus.h"

#ifndef SAMPLE_ENGINES  // The tests' programs continue the list (tests/samples).
#define SAMPLE_ENGINES(X)
#endif

// clang-format off
#define ENGINES(X) \
    X(solo) \
    X(raft) \
    X(follow) \
    SAMPLE_ENGINES(X)
// clang-format on

#define DECLARE(name) extern const struct consensus_ops name##_ops;
ENGINES(DECLARE)
#define ADDRESS(name) &name##_ops,
static const struct consensus_ops *const engines[] = {ENGINES(ADDRESS)};
enum { ENGINES_COUNT = sizeof(engines) / sizeof(engines[0]) };
static_assert(ENGINES_COUNT <= (int)CONSENSUS_ENGINES_MAX, "a queue's settings can name every engine");

const struct consensus_ops *consensus_engine_at(uint32_t position)
{
    return position < ENGINES_COUNT ? engines[position] : NULL;
}

const struct consensus_ops *consensus_engine(const char *name)
{
    for (uint32_t i = 0; i < ENGINES_COUNT; i++) {
        if (strcmp(engines[i]->name, name) == 0) {
            return engines[i];
        }
    }
    return NULL;
}
