// SPDX-License-Identifier: Apache-2.0
// Faults that are aimed at a replica which is receiving a snapshot, and at a node which sorts a file. Both
// take milliseconds, so faults at random times would seldom meet their steps.
#include "consensus/host/host_core.h"
#include "consensus/store/compact.h"
#include "tests/sim/sim.h"

enum { CRASH_ONE_IN = 24, DAMAGE_ONE_IN = 16, DISK_OPERATIONS_MAX = 12 };

static void crash(struct sim *s, void *node, uint64_t number)
{
    (void)number;
    if (!s->is_calm) {
        sim_node_crash(node, sim_chance(s, 2));
    }
}

// Damage to a segment's trailer shows at the next start, and damage elsewhere when that entry is read.
static void damage_oldest_run(struct sim_node *n, const struct glog *log)
{
    struct sim *s = n->sim;
    const struct segment *segment = log->runs[0].segment;
    char path[SEGMENT_PATH_MAX];
    segment_path(segment->seq, true, path);
    uint64_t at = segment->bytes - 1;
    if (sim_chance(s, 3)) {
        at = sim_range(s, SEGMENT_HEADER_BYTES, segment->bytes - SEGMENT_HEADER_BYTES);
    }
    sim_log(s, "node %u: a bit of %s turns, at %llu", n->id, path, (unsigned long long)at);
    sim_disk_flip_bit(n->disk, path, at, (unsigned)sim_range(s, 0, 8));
    n->is_flipped = true;
    s->counters.flips++;
    sim_node_at(n, sim_range(s, 0, 30 * SIM_MS), crash, n, 0, NULL);
}

static bool is_to_be_damaged(struct sim *s, const struct group *g)
{
    if (g == NULL || g->log->runs_count == 0) {
        return false;
    }
    if (g->flags & GROUP_LOADING) {
        return g->log->snapshot->segment->kind == SEGMENT_MISSED;
    }
    return (g->flags & GROUP_RECEIVING) && sim_chance(s, DAMAGE_ONE_IN);
}

void sim_fault_transfer(struct sim_node *n)
{
    struct sim *s = n->sim;
    if (s->is_calm || sim_disk_is_faulty(n->disk)) {
        return;
    }
    const struct compaction *compaction = n->store->workers[0].compacting.job;
    const bool is_sorting =
        compaction != NULL && compaction->sorted != NULL && compaction->writer.file != NULL;
    s->counters.sorting_steps += is_sorting;
    const bool is_moving_data = is_sorting || !list_is_empty(&n->host->snap_receives);
    if (s->faults.crash_every > 0 && is_moving_data && sim_chance(s, CRASH_ONE_IN)) {
        sim_disk_crash_after(n->disk, sim_range(s, 0, DISK_OPERATIONS_MAX));
        return;
    }
    if (s->faults.flip_every == 0 || s->faults.victim != n->id || n->is_damaged) {
        return;
    }
    for (uint32_t i = 0; i < s->groups_count; i++) {
        if (is_to_be_damaged(s, n->groups[i]) && sim_members_are_whole(s, n->id)) {
            damage_oldest_run(n, n->groups[i]->log);
            return;
        }
    }
}
