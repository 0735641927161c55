// SPDX-License-Identifier: Apache-2.0
// When there were faults, and faults that are aimed at a moment of activity.
#include "tests/sim/clients/run.h"

static uint64_t last_fault_ns(const struct run *run, uint32_t faults, uint32_t node)
{
    const uint64_t injected_ns = world_last_fault_ns(run->world, faults, node);
    const uint64_t disrupted_ns = run->disruptions > 0 ? run_now(run) : run->disrupted_ns;
    return injected_ns > disrupted_ns ? injected_ns : disrupted_ns;
}

static bool reaches(uint64_t fault_ns, uint64_t since_ns)
{
    return fault_ns != 0 && fault_ns + RUN_RECOVERY_NS >= since_ns;
}

uint64_t run_last_fault_ns(const struct run *run)
{
    return last_fault_ns(run, RUN_FAILURES | RUN_ALARMS, 0);
}

bool run_has_failed_since(const struct run *run, uint64_t since_ns)
{
    return reaches(last_fault_ns(run, RUN_FAILURES, 0), since_ns);
}

bool run_node_has_failed_since(const struct run *run, uint32_t node, uint64_t since_ns)
{
    return reaches(last_fault_ns(run, RUN_FAILURES, node), since_ns);
}

bool run_node_may_be_cut_off_since(const struct run *run, uint32_t node, uint64_t since_ns)
{
    return run_node_has_failed_since(run, node, since_ns) ||
           reaches(last_fault_ns(run, WORLD_SOCKET_ERRORS, 0), since_ns);
}

bool run_is_steady_since(const struct run *run, uint64_t since_ns)
{
    return !reaches(run_last_fault_ns(run), since_ns);
}

static void inject(struct sim *s, void *arg, uint64_t node)
{
    (void)s;
    struct run *run = arg;
    const uint32_t fault = run_pick_bit(run, run->aimed_faults);
    const uint64_t duration_ns = run_between(run, 200 * SIM_MS, 6 * SIM_S);
    if (world_inject(run->world, (enum world_fault)fault, (uint32_t)node, 0, duration_ns)) {
        world_count(run->world, "aimed_faults", 1);
    }
}

// Faults at random times seldom fall into the few milliseconds of a commit or a take-over.
void run_aim_fault(struct run *run, uint32_t node, uint64_t one_in, uint64_t within_ns)
{
    if (run->phase != RUN_LOADED || run->aimed_faults_left == 0 || node == 0 || !run_chance(run, one_in)) {
        return;
    }
    run->aimed_faults_left--;
    sim_at(run->sim, run_between(run, 0, within_ns), inject, run, node);
}

static void break_link(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    struct run *run = arg;
    const uint32_t node = world_any_node(run->world);
    const uint32_t other = node % world_nodes_count(run->world) + 1;
    if (run_chance(run, 4)) {
        world_lose_large_packets_for_good(run->world, node, other);
        return;
    }
    if (run_chance(run, 2)) {
        world_reject_at_cuts(run->world);
    }
    world_break_link_for_good(run->world, node, other);
}

void run_break_link_soon(struct run *run)
{
    sim_at(run->sim, run_between(run, 0, run->load_ns / 2), break_link, run, 0);
}
