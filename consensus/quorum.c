// SPDX-License-Identifier: Apache-2.0
// tests/unit/consensus/test_quorum.c has these rules as tables.
#include "consensus/quorum.h"
#include <assert.h>

uint32_t quorum_majority(uint32_t count)
{
    return count / 2 + 1;
}

const struct quorum quorum_of_majorities = {.to_commit = quorum_majority, .to_elect = quorum_majority};

// A record can name no voter for a while, as when all its replicas are being replaced. Nothing commits then.
static uint32_t ask(uint32_t (*rule)(uint32_t), uint32_t voters)
{
    return voters > 0 ? rule(voters) : 1;
}

bool quorum_can_commit(const struct quorum *q, uint32_t voters, uint32_t present)
{
    return present >= ask(q->to_commit, voters);
}

bool quorum_can_elect(const struct quorum *q, uint32_t voters, uint32_t present)
{
    return present >= ask(q->to_elect, voters);
}

uint32_t quorum_needed(const struct quorum *q, uint32_t voters)
{
    const uint32_t to_commit = ask(q->to_commit, voters), to_elect = ask(q->to_elect, voters);
    return to_commit > to_elect ? to_commit : to_elect;
}

bool quorum_is_available(const struct quorum *q, uint32_t voters, uint32_t present)
{
    return present >= quorum_needed(q, voters);
}

int quorum_spare(const struct quorum *q, uint32_t voters, uint32_t present)
{
    return (int)present - (int)quorum_needed(q, voters);
}

bool quorum_has_every_commit(const struct quorum *q, uint32_t voters, uint32_t present)
{
    return present + ask(q->to_commit, voters) > voters;
}

uint64_t quorum_reached(const struct quorum *q, uint64_t *values, uint32_t voters)
{
    assert(voters > 0);
    for (uint32_t i = 1; i < voters; i++) {  // An insertion sort, highest first.
        const uint64_t value = values[i];
        uint32_t at = i;
        for (; at > 0 && values[at - 1] < value; at--) {
            values[at] = values[at - 1];
        }
        values[at] = value;
    }
    const uint32_t needed = q->to_commit(voters);
    assert(needed >= 1 && needed <= voters);
    return values[needed - 1];
}
