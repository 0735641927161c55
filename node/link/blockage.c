// SPDX-License-Identifier: Apache-2.0
#include "node/link/blockage.h"
#include "node/base/moves.h"
#include "node/base/units.h"
#include <assert.h>

static void move(struct blockage *b, enum blockage_state next)
{
    static const uint32_t MOVES[] = {[BLOCKAGE_NONE] = MOVE_TO(BLOCKAGE_PAUSED),
                                     [BLOCKAGE_PAUSED] = MOVE_TO(BLOCKAGE_NONE) | MOVE_TO(BLOCKAGE_IGNORING),
                                     [BLOCKAGE_IGNORING] = MOVE_TO(BLOCKAGE_NONE)};
    assert(move_is_allowed(MOVES, b->state, next));
    b->state = next;
}

void blockage_update(struct blockage *b, bool is_blocked, uint64_t now_ns)
{
    if (b->state == BLOCKAGE_NONE && is_blocked) {
        b->pause_ends_ns = now_ns + BLOCKAGE_PAUSE_MS * NS_PER_MS;
        move(b, BLOCKAGE_PAUSED);
    } else if (b->state == BLOCKAGE_PAUSED && !is_blocked) {
        move(b, BLOCKAGE_NONE);
    } else if (b->state == BLOCKAGE_PAUSED && now_ns >= b->pause_ends_ns) {
        move(b, BLOCKAGE_IGNORING);
    }
}

void blockage_end(struct blockage *b)
{
    if (b->state == BLOCKAGE_IGNORING) {
        move(b, BLOCKAGE_NONE);
    }
}
