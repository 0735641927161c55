// SPDX-License-Identifier: Apache-2.0
// A seed of whole nodes, as the simulator's program runs it.
#pragma once
#include "tests/sim/sim.h"
#include "tests/sim/sim_figures.h"

struct world_workload;

// The workload of a seed. The clients define it (tests/sim/clients).
const struct world_workload *world_workload_of(uint64_t seed);
// The workload of queues, with all of them on that engine. NULL if the registry has no such engine.
const struct world_workload *world_workload_on_engine(const char *engine);
// Plays the MQTT script of the seed.
extern const struct world_workload workload_script;
// Default clients under planned stops (tests/sim/pipelines).
extern const struct world_workload workload_pipelines;
// Two clusters, of which one is the other's standby (tests/sim/standby).
extern const struct world_workload workload_standby;

// Like sim_run. The run's named figures are added to `figures`.
bool world_run(uint64_t seed, const struct world_workload *workload, bool is_verbose,
               struct sim_counters *total, struct sim_figures *figures, uint64_t *trace, char *violation,
               size_t violation_size);

// A run of so many seeds of whole nodes must reach everything that coverage.c lists.
enum { WORLD_LONG_RUN_SEEDS = 1000 };
// Prints each count that is 0 in the sums of such a run, and returns how many are.
uint32_t world_report_unreached(const struct sim_counters *counters, const struct sim_figures *figures);
