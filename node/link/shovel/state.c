// SPDX-License-Identifier: Apache-2.0
// The states of a running shovel, what holds in all of them, and its timers (run.h).
#include "node/base/minmax.h"
#include "node/base/moves.h"
#include "node/link/shovel/run.h"

// Several things can end a shovel in one turn.
static const uint32_t MOVES[] = {
    [SHOVEL_OPENING] = MOVE_TO(SHOVEL_WAITING) | MOVE_TO(SHOVEL_SUBSCRIBING) | MOVE_TO(SHOVEL_OVER),
    [SHOVEL_WAITING] = MOVE_TO(SHOVEL_SUBSCRIBING) | MOVE_TO(SHOVEL_OVER),
    [SHOVEL_SUBSCRIBING] = MOVE_TO(SHOVEL_CONSUMING) | MOVE_TO(SHOVEL_OVER),
    [SHOVEL_CONSUMING] = MOVE_TO(SHOVEL_REWINDING) | MOVE_TO(SHOVEL_OVER),
    [SHOVEL_REWINDING] = MOVE_TO(SHOVEL_CONSUMING) | MOVE_TO(SHOVEL_OVER),
    [SHOVEL_OVER] = MOVE_TO(SHOVEL_OVER),
};

void shovel_check_invariants(const struct shovel *s)
{
    assert(s->ends_ready == 2 || s->state == SHOVEL_OPENING || s->state == SHOVEL_OVER);
    assert(s->unconfirmed <= number_window_count(&s->tags));
    assert(s->droppable.count <= s->unconfirmed);
    assert(s->unconfirmed == 0 || s->definition.ack_mode == ACK_ON_CONFIRM);
    assert(s->state != SHOVEL_REWINDING || (s->unconfirmed == 0 && s->source_kind == SOURCE_LOG));
    assert(s->retry != RETRY_BACKING_OFF || s->backoff.pause_ms > 0);
    assert(s->unrouted <= s->forwarded);
}

void shovel_move(struct shovel *s, enum shovel_state next)
{
    assert(move_is_allowed(MOVES, s->state, next));
    s->state = next;
    shovel_check_invariants(s);
}

void shovel_arm(struct shovel *s)
{
    uint64_t at_ns = blockage_next(&s->blockage);
    for (enum shovel_timer which = 0; which < SHOVEL_TIMERS; which++) {
        at_ns = min_u64(at_ns, s->due_ns[which]);
    }
    link_wake_at(s->link, s->state == SHOVEL_OVER ? UINT64_MAX : at_ns);
}

void shovel_set_timer(struct shovel *s, enum shovel_timer which, uint64_t after_ms)
{
    s->due_ns[which] = shovel_now(s) + after_ms * NS_PER_MS;
    shovel_arm(s);
}

bool shovel_take_timer(struct shovel *s, enum shovel_timer which)
{
    if (shovel_now(s) < s->due_ns[which]) {
        return false;
    }
    s->due_ns[which] = UINT64_MAX;
    return true;
}
