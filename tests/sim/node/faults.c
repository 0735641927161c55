// SPDX-License-Identifier: Apache-2.0
// Faults. None of them makes the loss of a confirmed, persistent message legitimate.
//
// A machine has an end time for each kind of fault that affects it. One function, `settle`, ends those whose
// time has come, so faults may overlap in any way.
#include "node/base/minmax.h"
#include "tests/sim/node/parts.h"

enum {
    DOWN = WORLD_KILL | WORLD_POWER_CUT | WORLD_RESTART | WORLD_MISSING_FOLDER,
    CALL_ERRORS = WORLD_FILE_ERRORS | WORLD_SOCKET_ERRORS,
    CUT = WORLD_CUT_OFF | WORLD_BROKEN_LINK,
    OF_MACHINE = WORLD_MEMORY_ALARM | WORLD_DISK_ALARM | WORLD_DISK_STALL | WORLD_DISK_FULL | CALL_ERRORS,
    OF_PROCESS = WORLD_RESTART | WORLD_PAUSE | WORLD_MAINTENANCE | WORLD_MISSING_FOLDER,  // They end with it.
    INSTANT = WORLD_PEER_RESET | WORLD_TRANSFER | WORLD_COMMANDS | WORLD_REPLICAS,
};

const char *const fault_names[FAULT_KINDS] = {
    "kills",         "power_cuts",  "restarts",        "pauses",          "cut_offs",      "broken_links",
    "memory_alarms", "disk_alarms", "peer_resets",     "transfers",       "drains",        "commands",
    "disk_stalls",   "disk_fills",  "replica_changes", "file_errors",     "socket_errors", "missing_folders",
    "data_losses",   "slow_disks",  "stutters",        "stopped_workers",
};

static int kind_of(uint32_t fault)
{
    return __builtin_ctz(fault);
}

// ---- what a workload may ask ----

uint32_t world_node_faults(const struct world *w, uint32_t node)
{
    uint32_t faults = 0;
    for (int kind = 0; kind < FAULT_KINDS; kind++) {
        faults |= w->machines[node - 1].fault_until[kind] != 0 ? 1u << kind : 0;
    }
    return faults;
}

uint64_t world_last_fault_ns(const struct world *w, uint32_t faults, uint32_t node)
{
    uint64_t last = 0;
    for (const struct machine *m = w->machines; m < w->machines + w->nodes_count; m++) {
        for (int kind = 0; kind < FAULT_KINDS; kind++) {
            if ((faults >> kind & 1) && (node == 0 || node == m->number)) {
                last = max_u64(last, m->fault_until[kind] != 0 ? w->sim.now : m->fault_seen[kind]);
            }
        }
    }
    return last;
}

void world_forbid(struct world *w, uint32_t faults)
{
    w->forbidden |= faults;
}

void world_favour(struct world *w, uint32_t faults)
{
    w->favoured |= faults;
    for (int kind = 0; kind < FAULT_KINDS; kind++) {
        if (faults >> kind & 1) {
            w->fault_every[kind] = sim_range(&w->sim, SIM_S / 2, 2 * SIM_S);
        }
    }
}

bool faults_are_over(struct world *w)
{
    for (uint32_t node = 1; node <= w->nodes_count; node++) {
        if (world_node_faults(w, node) != 0) {
            return false;
        }
    }
    return true;
}

// ---- ending ----

static void clear(struct machine *m, uint32_t faults)
{
    for (int kind = 0; kind < FAULT_KINDS; kind++) {
        if ((faults >> kind & 1) && m->fault_until[kind] != 0) {
            sim_log(&m->world->sim, "fault: node %u has no more %s", m->number, fault_names[kind]);
            m->fault_until[kind] = 0;
            m->fault_seen[kind] = m->world->sim.now;
        }
    }
}

static void on_settle(struct sim *s, void *arg, uint64_t unused);

static void on_revived(void *ctx, const json_t *answer)
{
    struct machine *m = ctx;
    uint64_t *until = &m->fault_until[kind_of(WORLD_MAINTENANCE)];
    if (*until != UINT64_MAX) {
        return;  // The process has died meanwhile.
    }
    if (answer && json_integer_value(json_object_get(answer, "exit")) == 0) {
        clear(m, WORLD_MAINTENANCE);
    } else {
        *until = m->world->sim.now + 500 * SIM_MS;
        sim_at(&m->world->sim, 500 * SIM_MS, on_settle, m->world, 0);
    }
}

static void end_fault(struct machine *m, uint32_t fault)
{
    if (fault == WORLD_MAINTENANCE) {
        m->fault_until[kind_of(fault)] = UINT64_MAX;
        world_command(m->world, m->number, world_request("revive", NULL), on_revived, m);
        return;
    }
    if (fault == WORLD_RESTART && m->state == MACHINE_STOPPING) {
        return;  // faults_node_stopped follows.
    }
    if (fault == WORLD_DATA_LOSS && !machine_is_ready(m)) {
        return;  // It is still being replaced.
    }
    if (fault == WORLD_MISSING_FOLDER && machine_is_up(m)) {
        clear(m, OF_PROCESS);
        machine_kill(m);
    }
    clear(m, fault);
    if (fault & DOWN) {
        machine_start(m);
    } else if (fault & CALL_ERRORS) {
        call_errors_end(m, fault);
    } else if (fault & WORLD_SLOWNESS) {
        slowness_end(m, fault);
    } else if (fault == WORLD_PAUSE) {
        m->is_paused = false;
        threads_resume(m);
    } else if (fault == WORLD_DISK_STALL) {
        threads_wake(m, &m->disk);
    } else if (fault == WORLD_DISK_FULL) {
        sim_disk_set_budget(m->disk.medium, UINT64_MAX);
    }
}

// A `revive` that was sent before this answer may have overtaken the drain.
static void on_drained(void *ctx, const json_t *answer)
{
    struct machine *m = ctx;
    const uint64_t until = m->fault_until[kind_of(WORLD_MAINTENANCE)];
    if (answer && (until == 0 || until == UINT64_MAX)) {
        end_fault(m, WORLD_MAINTENANCE);
    }
}

static bool is_due(const struct world *w, uint64_t until)
{
    return until != 0 && until != UINT64_MAX && (until <= w->sim.now || w->phase == PHASE_CALM);
}

static void settle(struct world *w)
{
    for (uint32_t a = 0; a < w->nodes_count; a++) {
        for (uint32_t b = 0; b < w->nodes_count; b++) {
            if (is_due(w, w->cut_until[a][b])) {
                w->cut_until[a][b] = 0;
            }
        }
        for (int kind = 0; kind < FAULT_KINDS; kind++) {
            if (is_due(w, w->machines[a].fault_until[kind])) {
                end_fault(&w->machines[a], 1u << kind);
            }
        }
    }
}

static void on_settle(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    settle(arg);
}

void faults_end_all(struct world *w)
{
    assert(w->phase == PHASE_CALM);
    settle(w);
}

void faults_node_stopped(struct machine *m)
{
    clear(m, WORLD_MAINTENANCE | WORLD_MISSING_FOLDER);
    sim_at(&m->world->sim, SIM_MS, on_settle, m->world, 0);
}

// ---- beginning ----

static void mark(struct machine *m, uint32_t fault, uint64_t until)
{
    uint64_t *at = &m->fault_until[kind_of(fault)];
    *at = max_u64(*at, until);
}

void faults_node_ended(struct machine *m)
{
    struct sim *s = &m->world->sim;
    const uint64_t pause_ns = sim_range(s, 100 * SIM_MS, SIM_S);
    clear(m, OF_PROCESS);
    mark(m, WORLD_KILL, s->now + pause_ns);
    sim_at(s, pause_ns, on_settle, m->world, 0);
}

void faults_worker_freed(struct machine *m)
{
    slowness_end(m, WORLD_STOPPED_WORKER);
    clear(m, WORLD_STOPPED_WORKER);
}

// Damage can show at any later time, so this fault lasts as long as any may.
void faults_mark_data_loss(struct machine *m)
{
    world_count(m->world, fault_names[kind_of(WORLD_DATA_LOSS)], 1);
    mark(m, WORLD_DATA_LOSS, UINT64_MAX - 1);
}

void faults_begin_lasting(struct machine *m, uint32_t fault)
{
    mark(m, fault, UINT64_MAX);
}

void faults_end_lasting(struct machine *m, uint32_t fault)
{
    clear(m, fault);
}

void faults_empty_machine(struct machine *m)
{
    if (machine_is_up(m)) {
        machine_kill(m);
    }
    clear(m, DOWN);
    sim_disk_destroy(m->disk.medium);
    m->disk.medium = sim_disk_create();
    faults_node_ended(m);
}

static void cut(struct machine *a, struct machine *b, uint32_t fault, uint64_t until)
{
    uint64_t (*cut_until)[WORLD_NODES_MAX] = a->world->cut_until;
    const uint32_t i = a->number - 1, k = b->number - 1;
    cut_until[i][k] = cut_until[k][i] = max_u64(cut_until[i][k], until);
    if (fault == WORLD_BROKEN_LINK) {
        mark(b, fault, until);
    }
}

static void reset_a_connection(struct machine *m)
{
    struct tcp_socket *chosen = NULL;
    uint64_t count = 0;
    list_each(item, &m->sockets)
    {
        struct tcp_socket *s = list_entry(item, struct tcp_socket, link);
        if (s->is_dialled && s->state == TCP_OPEN && sim_chance(&m->world->sim, ++count)) {
            chosen = s;
        }
    }
    if (chosen) {
        sim_log(&m->world->sim, "fault: the connection of node %u to port %u of node %u is reset", m->number,
                chosen->remote_port, chosen->remote->number);
        tcp_break(chosen);
    }
}

static bool applies(const struct machine *m, uint32_t fault, uint32_t other)
{
    const struct world *w = m->world;
    if (w->phase == PHASE_CALM) {
        return false;
    }
    if (fault & CUT) {
        return w->nodes_count > 1 && other != m->number;
    }
    if (fault & (OF_MACHINE | WORLD_SLOWNESS)) {
        return true;
    }
    // A blank node cannot know that a volume is missing. The mount would hide what it has written meanwhile,
    // and it would then rightly refuse every start.
    const bool is_wiped = w->loss.kind == LOSS_WIPE && machine_has_fault(m, WORLD_DATA_LOSS);
    if (fault == WORLD_MISSING_FOLDER && (is_wiped || operations_have_emptied(m))) {
        return false;
    }
    if (fault & (WORLD_KILL | WORLD_POWER_CUT | WORLD_MISSING_FOLDER)) {
        return machine_is_up(m);
    }
    if (fault == WORLD_MAINTENANCE && machine_has_fault(m, fault)) {
        return false;
    }
    return m->state == MACHINE_RUNNING && (!m->is_paused || fault == WORLD_PAUSE);
}

static void begin_fault(struct machine *m, uint32_t fault, uint32_t other, uint64_t until)
{
    struct world *w = m->world;
    switch (fault) {
    case WORLD_KILL:
    case WORLD_POWER_CUT:
        clear(m, OF_PROCESS);
        (fault == WORLD_KILL ? machine_kill : machine_cut_power)(m);
        break;
    case WORLD_MISSING_FOLDER:
        clear(m, OF_PROCESS);
        machine_kill(m);
        folders_start_without_one(m);
        break;
    case WORLD_FILE_ERRORS:
    case WORLD_SOCKET_ERRORS:
        call_errors_begin(m, fault);
        break;
    case WORLD_SLOW_DISK:
    case WORLD_STUTTER:
    case WORLD_STOPPED_WORKER:
        slowness_begin(m, fault);
        break;
    case WORLD_RESTART:
        machine_terminate(m);
        break;
    case WORLD_PAUSE:
        m->is_paused = true;
        break;
    case WORLD_CUT_OFF:
    case WORLD_BROKEN_LINK:
        w->sim.counters.partitions++;
        for (uint32_t node = 1; node <= w->nodes_count; node++) {
            if (node != m->number && (fault == WORLD_CUT_OFF || node == other)) {
                cut(m, machine_of(w, node), fault, until);
            }
        }
        break;
    case WORLD_PEER_RESET:
        reset_a_connection(m);
        break;
    case WORLD_TRANSFER:
        commands_move_leaders(w, m->number);
        break;
    case WORLD_MAINTENANCE:
        world_command(w, m->number, world_request("drain", NULL), on_drained, m);
        break;
    case WORLD_COMMANDS:
        commands_inspect(w, m->number);
        break;
    case WORLD_REPLICAS:
        commands_change_replicas(w, m->number);
        break;
    case WORLD_DISK_FULL:
        m->disk.was_found_full = false;
        sim_disk_set_budget(m->disk.medium, sim_disk_used(m->disk.medium) + sim_range(&w->sim, 0, 16 << 10));
        break;
    default:  // The node finds out when it next measures, or uses its disk.
        break;
    }
}

bool world_inject(struct world *w, enum world_fault fault, uint32_t node, uint32_t other,
                  uint64_t duration_ns)
{
    struct machine *m = machine_of(w, node);
    assert((fault == WORLD_BROKEN_LINK) == (other != 0));
    assert(fault != WORLD_DATA_LOSS);
    if (!applies(m, fault, other)) {
        return false;
    }
    const bool is_instant = fault & INSTANT;
    duration_ns = is_instant ? 0 : min_u64(duration_ns, 600 * SIM_S);
    sim_log(&w->sim, "fault: %s on node %u%s%s for %.3f s", fault_names[kind_of(fault)], node,
            other ? " and " : "", other ? world_node_host(w, other) : "", (double)duration_ns / SIM_S);
    world_count(w, fault_names[kind_of(fault)], 1);
    const uint64_t until = w->sim.now + duration_ns;
    begin_fault(m, fault, other, until);
    m->fault_seen[kind_of(fault)] = w->sim.now;
    if (!is_instant) {
        mark(m, fault, until);
        sim_at(&w->sim, duration_ns, on_settle, w, 0);
    }
    return true;
}

void world_reject_at_cuts(struct world *w)
{
    w->rejects_at_cuts = true;
}

void world_break_link_for_good(struct world *w, uint32_t node, uint32_t other)
{
    if (world_inject(w, WORLD_BROKEN_LINK, node, other, SIM_MS)) {
        sim_log(&w->sim, "fault: that link stays broken");
        world_count(w, "links_broken_for_good", 1);
        w->cut_until[node - 1][other - 1] = w->cut_until[other - 1][node - 1] = UINT64_MAX;
    }
}

void world_stall_connection(struct world *w, uint32_t node, uint32_t other)
{
    struct tcp_socket *newest[2] = {0};
    list_each(item, &machine_of(w, node)->sockets)
    {
        struct tcp_socket *s = list_entry(item, struct tcp_socket, link);
        const bool is_to_peer = s->remote == machine_of(w, other) && s->user_timeout_ns != 0;
        if (is_to_peer && s->is_dialled && s->state == TCP_OPEN) {
            newest[1] = newest[0];
            newest[0] = s;
        }
    }
    struct tcp_socket *chosen = newest[sim_chance(&w->sim, 4)];
    if (chosen) {
        sim_log(&w->sim, "fault: a connection from node %u to node %u loses all packets", node, other);
        world_count(w, "stalled_connections", 1);
        chosen->is_muted = true;
    }
}

void world_lose_large_packets_for_good(struct world *w, uint32_t node, uint32_t other)
{
    // The nodes find out only with their next padded heartbeat, so the fault counts for that second.
    if (world_inject(w, WORLD_BROKEN_LINK, node, other, SIM_MS)) {
        sim_log(&w->sim, "fault: that link goes on losing large packets");
        world_count(w, "links_that_lose_large_packets", 1);
        w->links[node - 1][other - 1].shape.packet_bytes = w->links[other - 1][node - 1].shape.packet_bytes =
            1400;
        mark(machine_of(w, node), WORLD_BROKEN_LINK, w->sim.now + SIM_S);
        sim_at(&w->sim, SIM_S, on_settle, w, 0);
    }
}

void world_pause_before_sending(struct world *w, enum world_port port, struct span bytes,
                                uint64_t duration_ns)
{
    w->aimed_pause.port = (uint16_t)port;
    w->aimed_pause.bytes = bytes;
    w->aimed_pause.duration_ns = duration_ns;
}

void faults_node_sends(struct machine *m, uint16_t port, struct span bytes)
{
    struct world *w = m->world;
    const struct span wanted = w->aimed_pause.bytes;
    if (port == w->aimed_pause.port && memmem(bytes.ptr, bytes.len, wanted.ptr, wanted.len)) {
        w->aimed_pause.port = 0;
        world_inject(w, WORLD_PAUSE, m->number, 0, w->aimed_pause.duration_ns);
        kernel_yield();
    }
}

// ---- at random ----

static uint64_t draw_distance(struct sim *s, uint32_t fault)
{
    const uint64_t distance = sim_range(s, SIM_S, 6 * SIM_S);
    if (fault & (WORLD_PEER_RESET | WORLD_COMMANDS)) {
        return distance / 4;
    }
    return fault & (WORLD_TRANSFER | WORLD_REPLICAS) ? distance / 3 : distance;
}

void faults_draw(struct world *w)
{
    struct sim *s = &w->sim;
    const bool is_quiet = sim_chance(s, 10);
    for (int kind = 0; kind < FAULT_KINDS; kind++) {
        w->fault_every[kind] = !is_quiet && sim_chance(s, 4) ? draw_distance(s, 1u << kind) : 0;
    }
    w->fault_every[kind_of(WORLD_DATA_LOSS)] = 0;
    w->is_wide &= !is_quiet;
}

// The theme chooses among what the workload allows, and silences nothing that it favours.
static void apply_theme(struct world *w)
{
    struct sim *s = &w->sim;
    const uint32_t faults = WORLD_ALL_FAULTS & ~(w->forbidden | WORLD_DATA_LOSS);
    s->theme = sim_theme_draw(&s->rng, faults | WORLD_CLIENTS_HABITS | WORLD_OPERATORS_ACTIONS);
    s->theme.silenced &= ~w->favoured;
    s->counters.themes += s->theme.stressed != 0;
    for (int kind = 0; kind < FAULT_KINDS; kind++) {
        const uint32_t fault = 1u << kind;
        w->fault_every[kind] =
            sim_theme_distance(&s->theme, fault, w->fault_every[kind], draw_distance(s, fault));
    }
}

bool faults_are_drawn(const struct world *w, uint32_t fault)
{
    return w->phase == PHASE_FAULTS && w->fault_every[kind_of(fault)] > 0 && !(w->forbidden & fault);
}

// Some faults end before the failure detector has a verdict, and some outlast the owners' leases.
// Most of a stressed kind are shorter too, or no node would ever be free of them.
static uint64_t draw_duration(struct sim *s, uint32_t fault)
{
    const uint64_t spreads[] = {50 * SIM_MS, SIM_S, 3 * SIM_S, 3 * SIM_S, 12 * SIM_S};
    const uint64_t spread = spreads[rng_below(&s->rng, sizeof(spreads) / sizeof(spreads[0]))];
    const bool is_short = (s->theme.stressed & fault) && !sim_chance(s, 4);
    return sim_range(s, SIM_MS, is_short ? spread / SIM_THEME_FACTOR : spread);
}

static void on_power_lost(struct sim *s, void *arg, uint64_t unused)
{
    (void)unused;
    struct machine *m = arg;
    world_inject(m->world, WORLD_POWER_CUT, m->number, 0, draw_duration(s, WORLD_POWER_CUT));
}

// Only then are there writes to lose or tear.
void faults_sync_begins(struct machine *m, uint64_t takes_ns)
{
    if (m->loses_power_in_sync) {
        m->loses_power_in_sync = false;
        sim_at(&m->world->sim, takes_ns / 2, on_power_lost, m, 0);
    }
}

static void on_random_fault(struct sim *s, void *arg, uint64_t kind);

static void schedule(struct world *w, int kind)
{
    sim_at(&w->sim, sim_range(&w->sim, SIM_MS, 2 * w->fault_every[kind]), on_random_fault, w, (uint64_t)kind);
}

static void on_random_fault(struct sim *s, void *arg, uint64_t kind)
{
    struct world *w = arg;
    const enum world_fault fault = 1 << kind;
    if (w->phase != PHASE_FAULTS) {
        return;
    }
    const uint32_t node = world_any_node(w);
    const uint32_t other = fault == WORLD_BROKEN_LINK ? node % w->nodes_count + 1 : 0;
    const bool hits_all = (fault & DOWN) && sim_chance(s, 8);
    for (uint32_t n = 1; n <= w->nodes_count; n++) {
        if (n == node && fault == WORLD_POWER_CUT && !hits_all && sim_chance(s, 2)) {
            machine_of(w, n)->loses_power_in_sync = true;
        } else if (n == node || hits_all) {
            world_inject(w, fault, n, other, draw_duration(s, fault));
        }
    }
    if ((fault & CALL_ERRORS) && !(w->forbidden & WORLD_KILL) && sim_chance(s, 4)) {
        world_inject(w, WORLD_KILL, node, 0, SIM_MS);  // A start makes more calls than anything else.
    }
    schedule(w, (int)kind);
}

void world_begin_faults(struct world *w, uint64_t duration_ns)
{
    assert(w->phase == PHASE_DECLARING);
    sim_log(&w->sim, "faults begin, for %.3f s", (double)duration_ns / SIM_S);
    w->phase = PHASE_FAULTS;
    w->faults_until = w->sim.now + duration_ns;
    data_loss_schedule(w, duration_ns);
    held_level_schedule(w, duration_ns);
    if (w->is_wide) {
        apply_theme(w);
        operations_schedule(w, duration_ns);
        branch_faults_begin(w);
    }
    for (int kind = 0; kind < FAULT_KINDS; kind++) {
        if (faults_are_drawn(w, 1u << kind)) {
            schedule(w, kind);
        }
    }
}
