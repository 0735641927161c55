// SPDX-License-Identifier: Apache-2.0
// Keeps floods from delaying the commits of quiet groups (docs/internals/sharing.md).
//
// Turns, links and the WAL all serve in order of arrival, so a quiet group waits for whatever a flood has in
// flight. One window on the flood's uncommitted bytes therefore bounds its share of all three. A flood is
// all the flooded groups of a worker that have the same nodes, and so the same disks and links. They take
// turns.
//
// No fixed window suits both a local disk and a distant one. The leader measures how long a commit takes with
// the smallest window, and then steers the window so that commits take a set multiple of that. All floods
// measure at the same moments of the cluster's time, or each would take the others' delay for the disk's.
#include "consensus/host/host_share.h"
#include "consensus/host/host_core.h"
#include "consensus/wal/quiet.h"
#include "node/base/budget.h"
#include "node/base/minmax.h"
#include "node/base/moves.h"
#include "node/base/units.h"
#include <assert.h>
#include <stdlib.h>

enum {
    FLOOD_BYTES = 128 << 10,  // A group is flooded if a publish finds this much uncommitted,
    FLOOD_MS = 1000,          // and for so long afterwards.
    BURST_BYTES = 4 << 20,    // So much of a flood passes without a limit.
    QUIET_MS = 1000,          // Floods are limited for so long after a publish to a quiet group.
    QUIET_STEP_MS = 20,       // The workers write their shared time no more often.
    LIFT_MS = 2000,
    WINDOW_MIN = 32 << 10,
    WINDOW_MAX = LIMIT_WAL_BATCH_BYTES,
    WINDOW_STEP = 8 << 10,  // A fixed part in the growth makes the windows of several floods converge.
    PROBE_EVERY_MS = 2000,
    PROBE_COMMITS = 5,
    STEER_COMMITS_MIN = 20,  // Between two probes, so that they are a small part of very slow commits too.
    // A group is late if it has not committed for so many times as long as a commit should take.
    LATE_FACTOR = 4,
    LATE_MS_MIN = 50,
};

enum flood_state {
    FLOOD_FREE,     // No quiet group needs it to hold back.
    FLOOD_PROBING,  // It has the smallest window.
    FLOOD_STEERED,
};

struct flood {
    struct list link;  // host.floods
    uint64_t nodes;    // A hash of their ids.
    uint32_t groups_count;
    enum flood_state state;
    uint64_t bytes;  // Published since it began.
    uint64_t published_at;
    // When a probe last waited for what was in flight before. Quiet groups wait too, so their silence says
    // nothing.
    uint64_t drained_at;
    uint64_t free_until;  // Only a quiet publish after this limits it. Its own first ones looked quiet too.
    uint64_t window;      // In bytes, for FLOOD_STEERED.
    uint64_t used;        // The sum of its groups' `charged`.
    struct list charged;  // flooded.charged_link, in the order of `moved_at`.
    struct budget_line line;
    struct flooded *served;  // The group whose turn it is, or NULL.
    bool has_filled_window;  // Since the window last changed.
    struct flooded *timed;   // The group of the publish whose commit is being timed, or NULL.
    uint64_t timed_index, timed_at;
    bool is_timed_in_backlog;  // The other groups still had much in flight, so it is of no use to a probe.
    uint32_t commits;          // Those timed in this state.
    int64_t probe_period;
    uint64_t probes_ns[PROBE_COMMITS];  // Sorted.
    uint64_t probed_ns;                 // The median of the last complete probe, or 0.
};

// A group in a flood.
struct flooded {
    uint64_t id;  // First: the key in host.flooded.
    struct group *group;
    struct flood *flood;
    uint64_t busy_at;     // When it last showed that it is flooded.
    uint64_t last_index;  // Of its latest publish.
    uint64_t charged;     // Its uncommitted bytes, while a publish is among them and it is not late.
    uint64_t moved_at;    // When it was first charged, or has last committed.
    struct list charged_link;
    struct budget_waiter waiter;
    bool is_late;  // It waits for its own commit, and leaves the window to the others.
};

// ---- Quiet groups ----

void host_share_note_quiet(struct host *h)
{
    struct wal *wal = store_wal(h->config.store);
    if (host_now(h) >= wal_quiet_at(wal) + QUIET_STEP_MS * NS_PER_MS) {
        wal_set_quiet_at(wal, host_now(h));
    }
}

static bool is_recent(const struct host *h, uint64_t quiet_at)
{
    return quiet_at != 0 && host_now(h) < quiet_at + QUIET_MS * NS_PER_MS;
}

static uint64_t last_quiet_at(const struct host *h)
{
    return max_u64(wal_quiet_at(store_wal(h->config.store)), h->peers_quiet_at);
}

bool host_has_quiet_groups(const struct host *h)
{
    return is_recent(h, last_quiet_at(h));
}

bool host_share_take_news(struct host *h, struct inflow *in)
{
    const uint64_t quiet_at = wal_quiet_at(store_wal(h->config.store));
    const bool is_new = quiet_at != in->told_quiet_at;
    in->told_quiet_at = quiet_at;
    return is_new && is_recent(h, quiet_at);
}

static void announce_quiet(struct group *g)
{
    struct host *h = g->host;
    struct consensus_status st;
    group_status(g, &st);
    host_share_note_quiet(h);
    for (uint32_t i = 0; i < st.config->count; i++) {
        if (st.config->members[i].node_id != h->config.node_id) {
            host_peer(h, st.config->members[i].node_id)->follows_quiet_group = true;
        }
    }
}

// ---- The window ----

void host_set_flood_delay(struct host *h, uint32_t percent)
{
    assert(percent == 0 || percent > 100);
    h->flood_delay_percent = percent;
}

static void flood_move(struct flood *f, enum flood_state to)
{
    static const uint32_t moves[] = {
        [FLOOD_FREE] = MOVE_TO(FLOOD_FREE) | MOVE_TO(FLOOD_PROBING),
        [FLOOD_PROBING] = MOVE_TO(FLOOD_FREE) | MOVE_TO(FLOOD_STEERED),
        [FLOOD_STEERED] = MOVE_TO(FLOOD_FREE) | MOVE_TO(FLOOD_PROBING),
    };
    assert(move_is_allowed(moves, f->state, to));
    f->state = to;
    f->timed = NULL;
    f->commits = 0;
}

static uint64_t window_of(const struct flood *f)
{
    if (f->state == FLOOD_FREE) {
        return UINT64_MAX;
    }
    return f->state == FLOOD_PROBING ? WINDOW_MIN : f->window;
}

static void add_probe(struct flood *f, uint64_t took_ns)
{
    assert(f->commits < PROBE_COMMITS);
    uint32_t at = f->commits++;
    for (; at > 0 && f->probes_ns[at - 1] > took_ns; at--) {
        f->probes_ns[at] = f->probes_ns[at - 1];
    }
    f->probes_ns[at] = took_ns;
    if (f->commits == PROBE_COMMITS) {
        f->probed_ns = f->probes_ns[PROBE_COMMITS / 2];
        flood_move(f, FLOOD_STEERED);
    }
}

// The size of a step does not depend on how late a commit was, so one stall of the disk costs little.
static void steer(struct flood *f, uint64_t took_ns, uint32_t delay_percent)
{
    if (took_ns * 100 > delay_percent * f->probed_ns) {
        f->window = max_u64(f->window - f->window / 4, WINDOW_MIN);
    } else if (f->has_filled_window) {
        f->window = min_u64(f->window + f->window / 8 + WINDOW_STEP, WINDOW_MAX);
    }
    f->has_filled_window = false;
    f->commits++;
}

static void update_state(const struct host *h, struct flood *f)
{
    const uint64_t quiet_at = last_quiet_at(h);
    const int64_t period = host_time_ms(h) / PROBE_EVERY_MS;
    const bool is_probe_due = period != f->probe_period && f->commits >= STEER_COMMITS_MIN;
    f->probe_period = period;
    if (f->state == FLOOD_PROBING && f->commits == 0) {
        f->drained_at = host_now(h);
    }
    const bool delays_others = quiet_at > f->free_until && is_recent(h, max_u64(quiet_at, f->drained_at));
    if (h->flood_delay_percent == 0 || f->bytes < BURST_BYTES || !delays_others) {
        flood_move(f, FLOOD_FREE);
    } else if (f->state == FLOOD_FREE || is_probe_due) {
        flood_move(f, FLOOD_PROBING);
    }
}

static void end_timing(const struct host *h, struct flood *f)
{
    const uint64_t took_ns = host_now(h) - f->timed_at;
    f->timed = NULL;
    if (f->state == FLOOD_STEERED) {
        steer(f, took_ns, h->flood_delay_percent);
    } else if (!f->is_timed_in_backlog) {
        add_probe(f, took_ns);
    }
}

// One publish is always let in to be timed, since acknowledgements alone may fill the window.
static bool is_full(const struct flood *f)
{
    return f->timed != NULL && f->used >= window_of(f);
}

// ---- Flooded groups ----

static struct flooded *flooded_of(const struct group *g)
{
    struct host *h = g->host;
    if (h->last_flooded == NULL || h->last_flooded->id != g->id) {
        h->last_flooded = map_count(&h->flooded) == 0 ? NULL : map_get(&h->flooded, g->id);
    }
    return h->last_flooded;
}

static struct flood *flood_for(struct group *g)
{
    struct consensus_status st;
    group_status(g, &st);
    uint64_t nodes = 0;
    for (uint32_t i = 0; i < st.config->count; i++) {
        nodes += hash_u64(st.config->members[i].node_id);
    }
    list_each(item, &g->host->floods)
    {
        if (list_entry(item, struct flood, link)->nodes == nodes) {
            return list_entry(item, struct flood, link);
        }
    }
    struct flood *f = mem_alloc(sizeof(*f));
    *f = (struct flood){.nodes = nodes, .window = FLOOD_BYTES};
    list_init(&f->charged);
    budget_line_init(&f->line);
    list_add_tail(&g->host->floods, &f->link);
    return f;
}

static void free_if_unused(struct flood *f)
{
    if (f->groups_count == 0) {
        list_remove(&f->link);
        free(f);
    }
}

static void charge(struct flooded *d, uint64_t bytes)
{
    d->flood->used += bytes - d->charged;
    if (bytes == 0) {
        list_remove(&d->charged_link);
    } else if (d->charged == 0) {
        d->moved_at = host_now(d->group->host);
        list_add_tail(&d->flood->charged, &d->charged_link);
    }
    d->charged = bytes;
}

static bool has_calmed(const struct flooded *d)
{
    return host_now(d->group->host) >= d->busy_at + FLOOD_MS * NS_PER_MS && d->charged < WINDOW_MIN &&
           !d->is_late && !budget_is_waiting(&d->waiter) && d->flood->served != d;
}

bool host_share_is_flooded(const struct group *g)
{
    return flooded_of(g) != NULL;
}

void group_note_flood(struct group *g)
{
    struct flooded *d = flooded_of(g);
    if (d == NULL) {
        d = mem_alloc(sizeof(*d));
        *d = (struct flooded){.id = g->id, .group = g, .flood = flood_for(g)};
        list_init(&d->charged_link);
        d->flood->groups_count++;
        map_put(&g->host->flooded, g->id, d);
        if (g->work != NULL) {
            g->work->has_quiet_publish = false;
        }
    }
    d->busy_at = host_now(g->host);
}

bool host_share_is_sustained(const struct group *g)
{
    const struct flooded *d = flooded_of(g);
    return d != NULL && d->flood->bytes >= BURST_BYTES;
}

void host_share_forget(struct group *g)
{
    struct flooded *d = map_remove(&g->host->flooded, g->id);
    if (d == NULL) {
        return;
    }
    struct flood *f = d->flood;
    g->host->last_flooded = NULL;
    charge(d, 0);
    budget_leave(&d->waiter);
    if (f->timed == d) {
        f->timed = NULL;
    }
    f->groups_count--;
    if (f->served == NULL) {
        free_if_unused(f);
    }
    free(d);
}

static void count_publish(struct flood *f, uint64_t bytes, uint64_t now)
{
    if (f->used == 0 && now >= f->published_at + FLOOD_MS * NS_PER_MS && budget_line_is_empty(&f->line)) {
        f->bytes = 0;  // It begins anew.
        flood_move(f, FLOOD_FREE);
    }
    if (f->bytes < BURST_BYTES) {
        f->free_until = now;
    }
    f->bytes += bytes;
    f->published_at = now;
}

void host_share_published(struct group *g, uint64_t index, uint64_t bytes)
{
    const uint64_t uncommitted = g->work->uncommitted;
    struct flooded *d = flooded_of(g);
    if (d != NULL && has_calmed(d)) {
        host_share_forget(g);
        d = NULL;
    }
    if (d == NULL && uncommitted - bytes < FLOOD_BYTES) {
        g->work->has_quiet_publish = true;
        return;
    }
    if (d == NULL) {
        group_note_flood(g);
        d = flooded_of(g);
    }
    struct flood *f = d->flood;
    const uint64_t now = host_now(g->host);
    count_publish(f, bytes, now);
    d->last_index = index;
    d->is_late = false;
    charge(d, uncommitted);
    f->has_filled_window |= f->used >= f->window;
    if (uncommitted >= min_u64(window_of(f), FLOOD_BYTES)) {
        d->busy_at = now;
    }
    if (f->state != FLOOD_FREE && f->timed == NULL) {
        f->timed = d;
        f->timed_index = index;
        f->timed_at = now;
        f->is_timed_in_backlog = f->used - d->charged > FLOOD_BYTES;
    }
}

void host_share_applied(struct group *g)
{
    if (g->work != NULL && g->work->has_quiet_publish) {
        g->work->has_quiet_publish = false;
        announce_quiet(g);
    }
    struct flooded *d = flooded_of(g);
    if (d == NULL) {
        return;
    }
    struct flood *f = d->flood;
    d->is_late = false;
    charge(d, 0);
    if (g->work != NULL && d->last_index > g->handed) {
        charge(d, g->work->uncommitted);
    }
    if (f->timed == d && f->timed_index <= g->handed) {
        end_timing(g->host, f);
    }
    update_state(g->host, f);
}

// ---- Taking turns ----

bool group_has_used_share(const struct group *g)
{
    const struct flooded *d = flooded_of(g);
    if (d == NULL || d->flood->state == FLOOD_FREE || has_calmed(d)) {
        return false;
    }
    const struct flood *f = d->flood;
    return d->is_late || is_full(f) || (f->served != d && !budget_line_is_empty(&f->line));
}

static void on_turn(struct budget_waiter *w)
{
    struct flooded *d = container_of(w, struct flooded, waiter);
    budget_leave(w);
    d->flood->served = d;
}

bool group_await_share(struct group *g)
{
    struct flooded *d = flooded_of(g);
    if (!group_has_used_share(g) || d->is_late) {
        return false;
    }
    budget_line_admits(&d->flood->line, false, &d->waiter, on_turn);
    return true;
}

static uint64_t late_ns(const struct host *h, const struct flood *f)
{
    if (f->probed_ns == 0) {
        return FLOOD_MS * NS_PER_MS;
    }
    return max_u64(LATE_FACTOR * f->probed_ns * h->flood_delay_percent / 100, LATE_MS_MIN * NS_PER_MS);
}

// A group that cannot commit must not keep the window from the others.
static void release_late(const struct host *h, struct flood *f)
{
    while (!list_is_empty(&f->charged)) {
        struct flooded *d = list_entry(f->charged.next, struct flooded, charged_link);
        if (host_now(h) < d->moved_at + late_ns(h, f)) {
            return;
        }
        d->is_late = true;
        charge(d, 0);
        if (f->timed == d) {
            end_timing(h, f);
        }
    }
}

void host_share_serve(struct host *h, host_share_fn *serve, void *ctx)
{
    list_each(item, &h->floods)
    {
        struct flood *f = list_entry(item, struct flood, link);
        if (f->state == FLOOD_FREE && budget_line_is_empty(&f->line)) {
            continue;
        }
        release_late(h, f);
        while (!is_full(f) && budget_line_wake(&f->line)) {
            serve(ctx, f->served->id);
        }
        f->served = NULL;
        free_if_unused(f);
    }
}

uint64_t host_share_due(const struct host *h)
{
    uint64_t due = UINT64_MAX;
    list_each(item, &h->floods)
    {
        const struct flood *f = list_entry(item, struct flood, link);
        if (budget_line_is_empty(&f->line)) {
            continue;
        }
        if (!is_full(f)) {
            return 0;
        }
        if (!list_is_empty(&f->charged)) {
            const struct flooded *oldest = list_entry(f->charged.next, struct flooded, charged_link);
            due = min_u64(due, oldest->moved_at + late_ns(h, f));
        }
    }
    return due;
}

void group_lift_share(struct group *g)
{
    const struct flooded *d = flooded_of(g);
    if (d != NULL) {
        d->flood->free_until = host_now(g->host) + LIFT_MS * NS_PER_MS;
        flood_move(d->flood, FLOOD_FREE);
    }
}
