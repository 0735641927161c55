// SPDX-License-Identifier: Apache-2.0
// A workload without clients: the nodes only have to live through the faults.
#include "tests/sim/node/world.h"

static void *create(struct world *w)
{
    return w;
}

static void start(void *state)
{
    world_begin_faults(state, 5 * SIM_S);
}

static void do_nothing(void *state)
{
    (void)state;
}

static bool is_done(void *state, struct buf *why)
{
    (void)state;
    (void)why;
    return true;
}

const struct world_workload *world_workload_of(uint64_t seed)
{
    static const struct world_workload idle = {"idle",  create,     start,     do_nothing,
                                               is_done, do_nothing, do_nothing};
    (void)seed;
    return &idle;
}
