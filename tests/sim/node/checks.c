// SPDX-License-Identifier: Apache-2.0
// What the world itself checks: the laws of the engine that show in a replica's status, and memory.
// What is promised to clients is checked by the workloads.
#include "tests/sim/node/parts.h"
#include "tests/sim/sim_laws.h"
#include <stdlib.h>

// Of one replica, in the life of one process.
struct replica_seen {
    uint64_t replica_id, term, commit, last, snapshot;
    bool is_amnesiac;
};

struct group_seen {
    uint64_t leader_term;   // The highest term that had a leader.
    uint64_t leader;        // Its node and the number of that node's start.
    uint64_t commit;        // The highest that any leader has reported.
    uint64_t config_index;  // Of the latest change of members.
};

static void *find_or_add(struct map *m, uint64_t key, size_t bytes)
{
    void *value = map_get(m, key);
    if (!value) {
        value = mem_zalloc(bytes);
        map_put(m, key, value);
    }
    return value;
}

static void free_values(struct map *m)
{
    uint32_t pos = 0;
    for (void *value; (value = map_next(m, &pos, NULL, NULL)) != NULL;) {
        free(value);
    }
    map_deinit(m);
    map_init_u64(m);
}

static const char *check_leader(struct machine *m, uint64_t group, uint64_t replica_id,
                                const struct consensus_status *st)
{
    struct sim *s = &m->world->sim;
    struct group_seen *g =
        find_or_add(&m->world->groups[world_site_of(m->world, m->number)], group, sizeof(*g));
    const uint64_t me = m->starts << 8 | m->number;
    if (st->term == g->leader_term && g->leader != me) {
        return "another leader had the same term";
    }
    if (st->term > g->leader_term) {
        sim_log(s, "node %u: leads group %llu in term %llu", m->number, (unsigned long long)group,
                (unsigned long long)st->term);
        s->counters.elections++;
        g->leader_term = st->term;
        g->leader = me;
        const char *wrong = sim_law_of_election(replica_id, st);
        wrong = wrong ? wrong : sim_law_of_newest_leader(g->commit, st);
        if (wrong) {
            return wrong;
        }
    }
    if (st->config->index > g->config_index) {
        s->counters.member_changes += g->commit > 0;
        g->config_index = st->config->index;
    }
    if (st->commit > g->commit) {
        s->counters.commits += st->commit - g->commit;
        g->commit = st->commit;
    }
    return NULL;
}

static const char *check_replica(const struct machine *m, const struct replica_seen *before,
                                 const struct consensus_status *st)
{
    const struct sim_replica_past past = {.term = before->term,
                                          .commit = before->commit,
                                          .is_disk_damaged = data_loss_has_struck(m),
                                          .is_any_disk_damaged = world_has_lost_data(m->world)};
    return sim_law_of_replica(&past, st);
}

static void count_changes(struct sim_counters *c, const struct replica_seen *before,
                          const struct consensus_status *st)
{
    c->amnesiacs += st->is_amnesiac && !before->is_amnesiac;
    if (before->replica_id != 0 && st->snapshot > before->snapshot) {
        const bool is_installed = st->snapshot > before->last && st->role != ROLE_LEADER;
        c->snapshots_installed += is_installed;
        c->snapshots_taken += !is_installed;
    }
}

void kernel_saw_replica(uint64_t group, uint64_t replica_id, const char *engine,
                        const struct consensus_status *st)
{
    struct machine *m = thread_machine();
    struct replica_seen *seen = find_or_add(&m->replicas, group, sizeof(*seen));
    if (seen->replica_id != replica_id) {
        *seen = (struct replica_seen){0};
    }
    const char *wrong = check_replica(m, seen, st);
    count_changes(&m->world->sim.counters, seen, st);
    // A blank node has a metadata group of its own until it joins.
    if (!wrong && st->role == ROLE_LEADER && m->world->phase != PHASE_FORMING) {
        wrong = check_leader(m, group, replica_id, st);
        if (strcmp(engine, "raft") != 0 && st->commit > seen->commit) {
            world_count(m->world, "commits_on_further_engines", 1);
        }
    }
    if (wrong) {
        sim_violation(
            &m->world->sim, "node %u group %llu: %s (term %llu, last %llu, commit %llu, applied %llu)",
            m->number, (unsigned long long)group, wrong, (unsigned long long)st->term,
            (unsigned long long)st->last, (unsigned long long)st->commit, (unsigned long long)st->applied);
    }
    *seen = (struct replica_seen){replica_id, st->term, st->commit, st->last, st->snapshot, st->is_amnesiac};
}

void kernel_saw_start(void)
{
    struct machine *m = thread_machine();
    m->has_started = true;
    m->may_refuse_start = m->was_stopped_while_starting = false;
    data_loss_check_start(m);
}

void kernel_saw_wal_file(void)
{
    thread_machine()->world->sim.counters.wal_files++;
}

void kernel_saw_cold_reads(uint64_t count)
{
    thread_machine()->world->sim.counters.cold_reads += count;
}

void checks_forget_process(struct machine *m)
{
    free_values(&m->replicas);
}

void checks_forget_site(struct world *w, enum world_site site)
{
    free_values(&w->groups[site]);
}

bool world_holds_lease(struct world *w, uint32_t node)
{
    thread_visit(machine_of(w, node));
    return clocks_mono_ns(machine_of(w, node)) < image_lease_end_ns();
}

uint64_t world_unproven_passes(struct world *w, uint32_t node)
{
    if (!world_node_is_up(w, node)) {
        return 0;
    }
    thread_visit(machine_of(w, node));
    return image_unproven_passes();
}

const struct budget *world_budget(struct world *w, uint32_t node, uint32_t worker)
{
    if (!world_node_is_up(w, node)) {
        return NULL;
    }
    thread_visit(machine_of(w, node));
    return image_budget(worker);
}

static bool is_returned(const struct budget *b, uint32_t node, uint32_t worker, struct buf *why)
{
    for (enum budget_kind kind = 0; kind < BUDGET_KINDS; kind++) {
        if (b->accounts[kind].used > 0) {
            buf_printf(why, "worker %u of node %u has %llu bytes charged to the share '%s'", worker, node,
                       (unsigned long long)b->accounts[kind].used, budget_kind_name(kind));
            return false;
        }
    }
    for (int i = 0; i < BUDGET_SIZE_CLASSES; i++) {
        if (b->reserve_used[i] > 0) {
            buf_printf(why, "worker %u of node %u still uses its reserve for output", worker, node);
            return false;
        }
    }
    return true;
}

bool checks_memory_is_returned(struct world *w, struct buf *why)
{
    for (uint32_t node = 1; node <= w->nodes_count; node++) {
        for (uint32_t worker = 0; world_budget(w, node, worker); worker++) {
            if (!is_returned(world_budget(w, node, worker), node, worker, why)) {
                return false;
            }
        }
    }
    return true;
}
