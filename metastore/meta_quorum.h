// SPDX-License-Identifier: Apache-2.0
// The engine of the metadata store, and how many of its voters it needs. Any thread may ask.
#pragma once
#include "consensus/consensus.h"

#define META_ENGINE "raft"

static inline const struct quorum *meta_quorum(void)
{
    return consensus_engine(META_ENGINE)->quorum;
}
