// SPDX-License-Identifier: Apache-2.0
// One node of three loses data, once in a run: its disk is wiped, damaged, replaced by an old copy, or fails
// a write. The other two keep theirs, so this excuses no loss in a replicated queue. The node must come back
// without an operator, and under a new id if it has forgotten what it promised.
#include "node/cluster/progress.h"
#include "tests/sim/node/parts.h"
#include <stdlib.h>

#define AGAIN_NS (100 * SIM_MS)
enum { WRITES_BEFORE_FAILURE = 20 };  // On average.

void world_allow_data_loss(struct world *w)
{
    assert(w->phase == PHASE_SET_UP);
    world_forbid(w, WORLD_REPLICAS);  // An operator could leave a queue with one replica.
    w->loss.state = LOSS_ALLOWED;
}

bool world_has_lost_data(const struct world *w)
{
    return w->loss.state == LOSS_DONE;
}

bool data_loss_has_struck(const struct machine *m)
{
    return world_has_lost_data(m->world) && m->world->loss.victim == m;
}

static void note_loss(struct world *w, const char *figure)
{
    sim_log(&w->sim, "fault: %s on node %u", figure, w->loss.victim->number);
    world_count(w, figure, 1);
    w->loss.state = LOSS_DONE;
    faults_mark_data_loss(w->loss.victim);
}

// ---- an old copy ----

// Returns that disk's record of `series`, or its own record if that is 0. Its count is 0 if there is none.
static struct progress_disk read_progress(struct sim_disk *medium, uint64_t series)
{
    struct progress_disk found = {0};
    uint8_t *bytes = NULL;
    size_t len = 0;
    if (disk_read_all(sim_disk_base(medium), PROGRESS_FILE, SIZE_MAX, &bytes, &len) != RC_OK) {
        return found;
    }
    for (size_t pos = 0; pos + sizeof(found) <= len && found.count == 0; pos += sizeof(found)) {
        struct progress_disk record;
        memcpy(&record, bytes + pos, sizeof(record));
        if (series == 0 ? pos == 0 : record.series == series) {
            found = record;
        }
    }
    free(bytes);
    return found;
}

// Only a peer that has seen a later state can notice a copy, and either peer may be the first to meet it.
static bool have_peers_seen_more(struct world *w)
{
    const struct progress_disk copied = read_progress(w->loss.copy, 0);
    for (struct machine *m = w->machines; m < w->machines + w->nodes_count; m++) {
        if (copied.count == 0 || read_progress(m->disk.medium, copied.series).count <= copied.count) {
            return false;
        }
        sim_disk_sync_all(m->disk.medium);
    }
    return true;
}

// ---- striking ----

// Takes `medium`.
static void replace_disk(struct machine *m, struct sim_disk *medium)
{
    struct world *w = m->world;
    world_inject(w, sim_chance(&w->sim, 2) ? WORLD_KILL : WORLD_POWER_CUT, m->number, 0,
                 sim_range(&w->sim, SIM_MS, SIM_S));
    sim_disk_destroy(m->disk.medium);
    m->disk.medium = medium;
    w->loss.needs_new_id = true;
}

static void flip(struct machine *m, const char *prefix)
{
    struct sim *s = &m->world->sim;
    uint64_t offset;
    const char *path = sim_disk_flip_any(m->disk.medium, prefix, &s->rng, &offset);
    if (path) {
        sim_log(s, "fault: byte %llu of %s changes", (unsigned long long)offset, path);
        s->counters.flips++;
        note_loss(m->world, "damaged_disks");
    }
}

// Damage at the very end of a log cannot be told from a torn write, except after an orderly stop.
void data_loss_node_stopped(struct machine *m)
{
    static const char *const PREFIXES[] = {"wal/wal-", "wal/wal-", "seg/seg-", "seg/groups-", "streams/0"};
    struct world *w = m->world;
    if (w->loss.state == LOSS_AT_STOP && w->loss.victim == m && w->phase == PHASE_FAULTS) {
        flip(m, PREFIXES[rng_below(&w->sim.rng, sizeof(PREFIXES) / sizeof(PREFIXES[0]))]);
    }
}

bool data_loss_fails_write(struct machine *m)
{
    struct world *w = m->world;
    if (w->loss.state != LOSS_AT_WRITE || w->loss.victim != m || w->phase != PHASE_FAULTS ||
        !sim_chance(&w->sim, WRITES_BEFORE_FAILURE)) {
        return false;
    }
    note_loss(w, "failed_writes");
    return true;
}

static void strike(struct world *w)
{
    struct data_loss *loss = &w->loss;
    struct machine *m = loss->victim;
    switch (loss->kind) {
    case LOSS_WIPE:
        replace_disk(m, sim_disk_create());
        w->sim.counters.wipes++;
        note_loss(w, "wiped_disks");
        break;
    case LOSS_OLD_COPY:
        if (!loss->copy) {
            sim_log(&w->sim, "fault: the disk of node %u is copied", m->number);
            loss->copy = sim_disk_clone(m->disk.medium);
        } else if (sim_chance(&w->sim, 5) && have_peers_seen_more(w)) {
            replace_disk(m, loss->copy);
            loss->copy = NULL;
            note_loss(w, "old_copies");
        }
        break;
    case LOSS_DAMAGE_IN_USE:
        flip(m, "seg/seg-");
        break;
    case LOSS_DAMAGE_AT_REST:
        loss->state = LOSS_AT_STOP;
        world_inject(w, WORLD_RESTART, m->number, 0, sim_range(&w->sim, SIM_MS, SIM_S));
        break;
    default:
        assert(loss->kind == LOSS_FAILED_WRITE);
        loss->state = LOSS_AT_WRITE;
    }
}

static void on_due(struct sim *s, void *arg, uint64_t unused)
{
    (void)unused;
    struct world *w = arg;
    if (w->phase != PHASE_FAULTS || w->loss.state == LOSS_DONE) {
        return;
    }
    if (machine_is_ready(w->loss.victim) && !w->loss.victim->missing_folder) {
        strike(w);
    }
    sim_at(s, AGAIN_NS, on_due, w, 0);
}

void data_loss_schedule(struct world *w, uint64_t within_ns)
{
    struct data_loss *loss = &w->loss;
    if (loss->state != LOSS_ALLOWED || w->nodes_count < 3 || (w->forbidden & WORLD_DATA_LOSS)) {
        return;
    }
    loss->kind = (enum loss_kind)rng_below(&w->sim.rng, LOSS_KINDS);
    loss->victim = machine_of(w, world_any_node(w));
    thread_visit(loss->victim);
    loss->node_id = image_node_id();
    sim_at(&w->sim, sim_range(&w->sim, 0, within_ns * 3 / 4), on_due, w, 0);
}

// ---- afterwards ----

void data_loss_check_start(struct machine *m)
{
    const struct data_loss *loss = &m->world->loss;
    if (data_loss_has_struck(m) && loss->needs_new_id && image_node_id() == loss->node_id) {
        sim_violation(&m->world->sim, "node %u has lost its data, but takes clients under its old id",
                      m->number);
    }
}

void data_loss_free(struct world *w)
{
    if (w->loss.copy) {
        sim_disk_destroy(w->loss.copy);
    }
}
