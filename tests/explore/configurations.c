// SPDX-License-Identifier: Apache-2.0
#include "tests/explore/configurations.h"

// clang-format off
#define ELECT_1 {MOVE_TIMEOUT, 1, 0}
#define LATE_PACKETS (MOVE_BIT(HOLD) | MOVE_BIT(RELEASE))
#define PARTITIONS (MOVE_BIT(CUT) | MOVE_BIT(HEAL))
#define SLOW_DISKS (MOVE_BIT(STALL) | MOVE_BIT(RESUME))
#define ELECTIONS (MOVE_BIT(CAMPAIGN) | MOVE_BIT(TIMEOUT))
#define CHANGES (MOVE_BIT(ADD) | MOVE_BIT(PROMOTE) | MOVE_BIT(REMOVE))
#define LEASES (MOVE_BIT(ASK_LEASE) | MOVE_BIT(USE_LEASE) | MOVE_BIT(WAIT))

const struct configuration configurations[] = {
    // Every kind of departure, on three members and a spare node.
    {"everything", {.nodes = 4, .voters = 3, .entries_max = LOG_MAX, .uses_leases = true},
     {ELECT_1, {MOVE_TIMEOUT, 1, 0}},
     UINT32_MAX},
    // A new group, whose first leader needs no election.
    {"first-term", {.nodes = 3, .voters = 3, .entries_max = LOG_MAX, .has_first_leader = true},
     {{0}},
     MOVE_BIT(PROPOSE) | MOVE_BIT(TIMEOUT) | MOVE_BIT(CRASH) | LATE_PACKETS | SLOW_DISKS},
    {"elections", {.nodes = 3, .voters = 3, .entries_max = LOG_MAX},
     {ELECT_1},
     MOVE_BIT(PROPOSE) | MOVE_BIT(TRANSFER) | ELECTIONS | MOVE_BIT(CRASH) | LATE_PACKETS | MOVE_BIT(OVERTAKE) | SLOW_DISKS},
    // The leader is cut off with two entries that nobody else has. Each append carries one entry.
    {"diverged-logs", {.nodes = 3, .voters = 3, .entries_max = 1},
     {ELECT_1, {MOVE_CUT, 1, 0}, {MOVE_PROPOSE, 1, 0}, {MOVE_PROPOSE, 1, 0}},
     ELECTIONS | PARTITIONS | SLOW_DISKS},
    // The leader is cut off, and its disk has not finished its last entry.
    {"slow-disk", {.nodes = 3, .voters = 3, .entries_max = LOG_MAX},
     {ELECT_1, {MOVE_CUT, 1, 0}, {MOVE_STALL, 1, 0}, {MOVE_PROPOSE, 1, 0}},
     MOVE_BIT(PROPOSE) | ELECTIONS | MOVE_BIT(CRASH) | PARTITIONS | SLOW_DISKS},
    {"reads", {.nodes = 3, .voters = 3, .entries_max = LOG_MAX},
     {ELECT_1},
     MOVE_BIT(READ) | MOVE_BIT(TRANSFER) | LATE_PACKETS},
    {"lost-disk", {.nodes = 3, .voters = 3, .entries_max = LOG_MAX},
     {ELECT_1},
     MOVE_BIT(PROPOSE) | MOVE_BIT(TRANSFER) | ELECTIONS | MOVE_BIT(WIPE) | MOVE_BIT(DAMAGE) | MOVE_BIT(RESET) | LATE_PACKETS},
    // Node 4 is a learner.
    {"growing", {.nodes = 4, .voters = 3, .entries_max = LOG_MAX},
     {ELECT_1, {MOVE_ADD, 1, 4}},
     MOVE_BIT(PROPOSE) | CHANGES | MOVE_BIT(CAMPAIGN) | MOVE_BIT(CRASH) | PARTITIONS | MOVE_BIT(HOLD)},
    // The leader of four voters is cut off.
    {"shrinking", {.nodes = 4, .voters = 4, .entries_max = LOG_MAX},
     {ELECT_1, {MOVE_CUT, 1, 0}},
     MOVE_BIT(REMOVE) | MOVE_BIT(CAMPAIGN) | PARTITIONS | MOVE_BIT(STALL)},
    // Node 3 is cut off, and lacks an entry that the leader has only in its snapshot.
    {"snapshots", {.nodes = 3, .voters = 3, .entries_max = LOG_MAX},
     {ELECT_1, {MOVE_CUT, 3, 0}, {MOVE_PROPOSE, 1, 0}, {MOVE_SNAPSHOT, 1, 0}, {MOVE_HEAL, 0, 0}},
     MOVE_BIT(PROPOSE) | MOVE_BIT(SNAPSHOT) | ELECTIONS | MOVE_BIT(CRASH) | LATE_PACKETS | SLOW_DISKS},
    // The leader has a lease.
    {"leases", {.nodes = 3, .voters = 3, .entries_max = LOG_MAX, .uses_leases = true},
     {ELECT_1, {MOVE_TIMEOUT, 1, 0}, {MOVE_ASK_LEASE, 1, 0}},
     MOVE_BIT(PROPOSE) | MOVE_BIT(TRANSFER) | LEASES | ELECTIONS | MOVE_BIT(CRASH) | MOVE_BIT(CUT)},
};
// clang-format on

const uint32_t configurations_count = sizeof(configurations) / sizeof(configurations[0]);
