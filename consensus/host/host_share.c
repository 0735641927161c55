// SPDX-License-Identifier: Apache-2.0
// Keeps a flood on one group from delaying the commits of quiet groups (docs/internals/sharing.md).
//
// Turns, links and the WAL all serve in order of arrival, so a quiet group waits for whatever a flood has in
// flight. One window on the flood's uncommitted bytes therefore bounds its share of all three.
//
// No fixed window suits both a local disk and a distant one. The leader measures how long a commit takes with
// the smallest window, and then steers the window so that commits take a set multiple of that. All floods
// measure at the same moments of the cluster's time, or each would take the others' delay for the disk's.
#include "consensus/host/host_share.h"
#include "consensus/host/host_core.h"
#include "consensus/wal/quiet.h"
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
};

enum flood_state {
    FLOOD_FREE,     // No quiet group needs it to hold back.
    FLOOD_PROBING,  // It has the smallest window.
    FLOOD_STEERED,
};

struct flood {
    uint64_t group;  // First: the key in host.floods.
    enum flood_state state;
    uint64_t bytes;       // Published since it began.
    uint64_t busy_at;     // When it last had FLOOD_BYTES or its whole window uncommitted.
    uint64_t free_until;  // Only a quiet publish after this limits it. Its own first ones looked quiet too.
    uint64_t window;      // In bytes, for FLOOD_STEERED.
    bool has_filled_window;          // Since the window last changed.
    uint64_t timed_index, timed_at;  // The publish whose commit is being timed, or 0.
    uint32_t commits;                // Those timed in this state.
    int64_t probe_period;
    uint64_t probes_ns[PROBE_COMMITS];  // Sorted.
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
    f->timed_index = 0;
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
        flood_move(f, FLOOD_STEERED);
    }
}

// The size of a step does not depend on how late a commit was, so one stall of the disk costs little.
static void steer(struct flood *f, uint64_t took_ns, uint32_t delay_percent)
{
    if (took_ns * 100 > delay_percent * f->probes_ns[PROBE_COMMITS / 2]) {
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
    const bool delays_others = quiet_at > f->free_until && is_recent(h, quiet_at);
    if (h->flood_delay_percent == 0 || f->bytes < BURST_BYTES || !delays_others) {
        flood_move(f, FLOOD_FREE);
    } else if (f->state == FLOOD_FREE || is_probe_due) {
        flood_move(f, FLOOD_PROBING);
    }
}

// ---- Floods ----

static struct flood *flood_of(const struct group *g)
{
    return map_count(&g->host->floods) == 0 ? NULL : map_get(&g->host->floods, g->id);
}

bool host_share_is_flooded(const struct group *g)
{
    return flood_of(g) != NULL;
}

void host_share_forget(struct group *g)
{
    free(map_remove(&g->host->floods, g->id));
}

void host_share_published(struct group *g, uint64_t index, uint64_t bytes)
{
    struct host *h = g->host;
    const uint64_t before = g->work->uncommitted - bytes;
    struct flood *f = flood_of(g);
    if (f != NULL && before < WINDOW_MIN && host_now(h) >= f->busy_at + FLOOD_MS * NS_PER_MS) {
        host_share_forget(g);
        f = NULL;
    }
    if (f == NULL && before < FLOOD_BYTES) {
        g->work->has_quiet_publish = true;
        return;
    }
    if (f == NULL) {
        f = mem_alloc(sizeof(*f));
        *f = (struct flood){.group = g->id, .window = FLOOD_BYTES};
        map_put(&h->floods, g->id, f);
        g->work->has_quiet_publish = false;
    }
    if (f->bytes < BURST_BYTES) {
        f->free_until = host_now(h);
    }
    f->bytes += bytes;
    f->has_filled_window |= before + bytes >= f->window;
    if (before + bytes >= min_u64(window_of(f), FLOOD_BYTES)) {
        f->busy_at = host_now(h);
    }
    if (f->state != FLOOD_FREE && f->timed_index == 0) {
        f->timed_index = index;
        f->timed_at = host_now(h);
    }
}

void host_share_applied(struct group *g)
{
    if (g->work != NULL && g->work->has_quiet_publish) {
        g->work->has_quiet_publish = false;
        announce_quiet(g);
    }
    struct flood *f = flood_of(g);
    if (f == NULL) {
        return;
    }
    if (f->timed_index != 0 && f->timed_index <= g->handed) {
        const uint64_t took_ns = host_now(g->host) - f->timed_at;
        f->timed_index = 0;
        if (f->state == FLOOD_PROBING) {
            add_probe(f, took_ns);
        } else {
            steer(f, took_ns, g->host->flood_delay_percent);
        }
    }
    update_state(g->host, f);
}

bool group_has_used_share(const struct group *g)
{
    if (g->work == NULL || g->work->uncommitted < WINDOW_MIN) {
        return false;
    }
    // One publish is always let in to be timed, since acknowledgements alone may fill the window.
    const struct flood *f = flood_of(g);
    return f != NULL && f->timed_index != 0 && g->work->uncommitted >= window_of(f);
}

void group_lift_share(struct group *g)
{
    struct flood *f = flood_of(g);
    if (f != NULL) {
        f->free_until = host_now(g->host) + LIFT_MS * NS_PER_MS;
        flood_move(f, FLOOD_FREE);
    }
}
