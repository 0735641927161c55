// SPDX-License-Identifier: Apache-2.0
// The live entries of a replica that has started, or has taken or received a snapshot.
//
// Unless the replica knows that it is damaged, it has every entry that its snapshot lists, and each is the
// committed one. It may have released only entries that the group's newest snapshot no longer lists.
#include "consensus/store/core.h"
#include "tests/sim/sim.h"
#include <inttypes.h>

static void remember_newest(struct sim_group *group, const struct snapshot *s)
{
    if (s->index > group->newest_snapshot) {
        group->newest_snapshot = s->index;
        group->newest_live.len = 0;
        buf_span_bytes(&group->newest_live, snapshot_live_span(s));
    }
}

static bool is_dead(const struct sim_group *group, uint64_t index)
{
    const struct live_range *live = (const struct live_range *)(const void *)group->newest_live.ptr;
    for (size_t i = 0; i < group->newest_live.len / sizeof(*live); i++) {
        if (live[i].first <= index && index <= live[i].last) {
            return false;
        }
    }
    return index <= group->newest_snapshot;
}

bool sim_entry_is_released(const struct sim_node *n, uint64_t group, uint64_t index)
{
    const struct glog *log = store_glog_find(store_worker_of(n->store, group), group);
    uint64_t ref;
    const struct run *run;
    return glog_find(log, index, &ref, &run) == WHERE_RUN && run_is_released(run) &&
           is_dead(sim_group_of(n->sim, group), index);
}

// Returns NULL if nothing is.
static const char *wrong_with(const struct sim_group *group, const struct glog *log, uint64_t index)
{
    uint64_t ref, term;
    const struct run *run;
    const enum glog_where where = glog_find(log, index, &ref, &run);
    if (where == WHERE_NOWHERE) {
        return "is missing";
    }
    if (where == WHERE_CHUNK || index > group->committed) {
        return NULL;
    }
    if (run_is_released(run)) {
        return is_dead(group, index) ? NULL : "was released, though it is still needed";
    }
    memcpy(&term, group->terms.ptr + (index - 1) * sizeof(term), sizeof(term));
    return run->term == term ? NULL : "is one that was never committed";
}

void sim_check_live(struct sim_node *n, uint32_t slot, const struct glog *log)
{
    struct sim_group *group = &n->sim->groups[slot];
    const struct snapshot *s = log->snapshot;
    if (s == NULL) {
        return;
    }
    remember_newest(group, s);
    for (uint32_t i = 0; i < s->live_count && !log->is_amnesiac; i++) {
        for (uint64_t index = s->live[i].first; index <= s->live[i].last; index++) {
            const char *wrong = wrong_with(group, log, index);
            if (wrong != NULL) {
                sim_violation(n->sim,
                              "node %u group %" PRIu64 ": live entry %" PRIu64 " of snapshot %" PRIu64 " %s",
                              n->id, group->id, index, s->index, wrong);
                return;
            }
        }
    }
}
