// SPDX-License-Identifier: Apache-2.0
// Repair and recovery of quorum queues in the simulator, with the real broker, planner and metadata store.
#pragma once
#include "tests/sim/sim.h"

extern const struct sim_app sim_repair_app;
