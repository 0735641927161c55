// SPDX-License-Identifier: Apache-2.0
// Only one wall clock is ever wrong. It is right whenever the nodes would have nothing to check it against:
// when a lone node starts, and when most of a cluster has been out of service for some seconds.
#include "tests/sim/node/clocks.h"
#include "tests/sim/node/parts.h"

#define LOOK_NS (250 * SIM_MS)
enum { OUTAGE_LOOKS = 12, STEP_ONE_IN = 10, SLOWER_PERCENT_MAX = 20 };

uint64_t kernel_mono_ns(void)
{
    return clocks_mono_ns(thread_machine());
}

uint64_t clocks_mono_ns(const struct machine *m)
{
    return m->world->sim.now * 100 / (100 + m->clock_slower_percent) + m->clock_offset_ns;
}

uint64_t clocks_true_duration_ns(const struct machine *m, uint64_t ns)
{
    return (ns * (100 + m->clock_slower_percent) + 99) / 100;
}

int64_t kernel_wall_ms(void)
{
    const struct machine *m = thread_machine();
    const bool has_ended = m->wall_wrong_in_start != 0 && m->wall_wrong_in_start != m->starts;
    return clock_wall_ms(&m->world->sim.clock) + (has_ended ? 0 : m->wall_ahead_ms);
}

void world_vary_clock_speeds(struct world *w)
{
    assert(w->phase == PHASE_SET_UP);
    for (struct machine *m = w->machines; m < w->machines + WORLD_NODES_MAX; m++) {
        m->clock_slower_percent = (uint32_t)rng_below(&w->sim.rng, 3) * SLOWER_PERCENT_MAX / 2;
    }
    world_count(w, "uneven_clock_seeds", 1);
}

void world_set_wall_clock(struct world *w, uint32_t node, int64_t ahead_ms)
{
    struct machine *m = machine_of(w, node);
    if (ahead_ms != m->wall_ahead_ms) {
        sim_log(&w->sim, "fault: the wall clock of node %u is %lld ms ahead", node, (long long)ahead_ms);
        world_count(w, "clock_steps", 1);
    }
    m->wall_ahead_ms = ahead_ms;
}

static bool is_majority_ready(struct world *w)
{
    uint32_t ready = 0;
    for (uint32_t node = 1; node <= w->nodes_count; node++) {
        ready += machine_is_ready(machine_of(w, node));
    }
    return 2 * ready > w->nodes_count;
}

static void on_look(struct sim *s, void *arg, uint64_t outage_looks)
{
    static const int64_t STEPS_S[] = {0, 60, 2 * 86400, 365 * 86400};
    struct machine *m = arg;
    struct world *w = m->world;
    const bool is_alone = w->nodes_count == 1;
    outage_looks = is_majority_ready(w) ? 0 : outage_looks + 1;
    // A lone node would follow its clock after a minute.
    if (outage_looks >= OUTAGE_LOOKS || (is_alone && s->now / SIM_S % 30 >= 25)) {
        world_set_wall_clock(w, m->number, 0);
    } else if (outage_looks == 0 && w->phase == PHASE_FAULTS && sim_chance(s, STEP_ONE_IN)) {
        const int64_t step_ms = STEPS_S[rng_below(&s->rng, 4)] * 1000;
        world_set_wall_clock(w, m->number, sim_chance(s, 2) ? step_ms : -step_ms);
        m->wall_wrong_in_start = is_alone ? m->starts : 0;
    }
    sim_at(s, LOOK_NS, on_look, m, outage_looks);
}

// The number of nodes is final only after `create`.
static void on_choose(struct sim *s, void *arg, uint64_t unused)
{
    (void)unused;
    sim_at(s, LOOK_NS, on_look, machine_of(arg, world_any_node(arg)), 0);
}

void world_step_a_wall_clock(struct world *w)
{
    assert(w->phase == PHASE_SET_UP);
    sim_at(&w->sim, 0, on_choose, w, 0);
}
