// SPDX-License-Identifier: Apache-2.0
// The clocks of the simulated machines. They are exact unless a workload asks otherwise.
#pragma once
#include "tests/sim/node/world.h"

// Within `create`. From the beginning of the faults on, the wall clock of one machine is set forward and
// back, by between a minute and a year. That excuses nothing.
void world_step_a_wall_clock(struct world *w);
// Within `create`. Monotonic clocks run slow, so that a wait takes up to a fifth longer than it should.
void world_vary_clock_speeds(struct world *w);
// Puts a machine's wall clock that far ahead of the true time.
void world_set_wall_clock(struct world *w, uint32_t node, int64_t ahead_ms);
