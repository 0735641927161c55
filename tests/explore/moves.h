// SPDX-License-Identifier: Apache-2.0
// The moves of a run. In the orderly schedule, every write completes before anything else happens, and
// packets arrive in the order in which they were made. Every other move is a departure from it.
#pragma once
#include "tests/explore/state.h"

// The name in a transcript, in which A and B stand for the move's two numbers.
#define MOVE_KINDS(X)                                                                                        \
    X(WRITE, "disk A completes")                                                                             \
    X(DELIVER, "deliver")                                                                                    \
    X(LOSE, "lose")                                                                                          \
    X(PROPOSE, "propose at A")                                                                               \
    X(READ, "read at A")                                                                                     \
    X(TRANSFER, "transfer from A to B")                                                                      \
    X(STEP_DOWN, "A steps down")                                                                             \
    X(ADD, "A adds B")                                                                                       \
    X(PROMOTE, "A promotes B")                                                                               \
    X(REMOVE, "A removes B")                                                                                 \
    X(SNAPSHOT, "A takes a snapshot")                                                                        \
    X(ASK_LEASE, "A asks for a lease")                                                                       \
    X(USE_LEASE, "A relies on its lease")                                                                    \
    X(WAIT, "a little over half a lease passes")                                                             \
    X(TIMEOUT, "timeout at A")                                                                               \
    X(CAMPAIGN, "all doubt their leader for a moment, and A times out")                                      \
    X(VERDICT, "the failure detector of A changes its mind about B")                                         \
    X(RESET, "the link from A to B is reset")                                                                \
    X(CRASH, "A crashes and restarts")                                                                       \
    X(WIPE, "A restarts with an empty disk")                                                                 \
    X(DAMAGE, "A finds damage on its disk")                                                                  \
    X(CUT, "only A is cut off")                                                                              \
    X(HEAL, "no node is cut off")                                                                            \
    X(HOLD, "hold")                                                                                          \
    X(RELEASE, "release")                                                                                    \
    X(OVERTAKE, "let all others overtake")                                                                   \
    X(STALL, "disk A stalls")                                                                                \
    X(RESUME, "disk A goes on")

enum move_kind {
#define X(name, text) MOVE_##name,
    MOVE_KINDS(X)
#undef X
};
#define MOVE_BIT(name) (1u << MOVE_##name)

struct move {
    uint8_t kind;
    uint8_t a, b;  // Nodes. For a move of a packet, `a` is its position.
};

enum { DEPARTURES_AT_ONCE_MAX = 128 };

// False if nothing moves any more.
bool move_orderly(struct move *out);
// Lists the departures of those kinds that can change something now, and returns their number.
uint32_t move_departures(uint32_t kinds, struct move out[DEPARTURES_AT_ONCE_MAX]);
void move_make(struct move move);
