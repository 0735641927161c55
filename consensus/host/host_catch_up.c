// SPDX-License-Identifier: Apache-2.0
// The progress of members that catch up, by snapshot or from the log.
#include "consensus/host/host_catch_up.h"
#include "consensus/host/host_copy_progress.h"
#include "consensus/host/host_transfer.h"
#include "node/base/minmax.h"
#include "node/base/units.h"

enum {
    METER_MS = 5000,       // A rate is about that of this time, and is 0 after a silence as long.
    ELAPSED_MS_MIN = 100,  // The first piece alone gives no rate.
    FAR_BYTES = 1 << 20,
    VISITED_MAX = 1000,
    RESTARTS_MAX = 3,  // After so many, sending the same bytes again is no progress.
};

static uint64_t per_second(uint64_t bytes, uint64_t elapsed_ns)
{
    return bytes * MS_PER_S / max_u64(elapsed_ns / NS_PER_MS, ELAPSED_MS_MIN);
}

static uint64_t meter_rate(const struct meter *m, uint64_t now)
{
    return now >= m->counted_at + METER_MS * NS_PER_MS ? 0 : per_second(m->bytes, now - m->since);
}

void host_count_catch_up(const struct group *g, struct peer *p, uint64_t bytes)
{
    host_pace_copied(g, p->node, bytes);
    struct meter *m = &p->catch_up;
    const uint64_t now = host_now(g->host);
    if (meter_rate(m, now) == 0) {
        *m = (struct meter){.since = now};
    } else if (now >= m->since + METER_MS * NS_PER_MS) {
        m->bytes /= 2;
        m->since += (now - m->since) / 2;
    }
    m->bytes += bytes;
    m->counted_at = now;
}

uint64_t host_catch_up_rate(const struct host *h)
{
    uint64_t rate = 0;
    list_each(l, &h->peers)
    {
        rate += meter_rate(&list_entry(l, struct peer, link)->catch_up, host_now(h));
    }
    return rate;
}

// For a member that has stored up to `stored`, which is below the snapshot.
static struct catch_up by_snapshot(const struct group *g, const struct consensus_status *st,
                                   const struct member *member, uint64_t stored)
{
    struct catch_up c = {.bytes_left = glog_bytes_between(g->log, st->snapshot + 1, st->commit)};
    const struct snap_send *s = member ? transfer_find(g, member->replica_id) : NULL;
    if (s == NULL || s->wanted == SNAPSHOT_POSITION_OFFER) {
        c.bytes_left += glog_snapshot_bytes_from(g->log, stored + 1);
    } else {
        c.bytes_left += max_u64(glog_snapshot_bytes_from(g->log, s->wanted), s->piece.bytes.len);
        c.bytes_left -= s->offset < c.bytes_left ? s->offset : 0;
        c.bytes_per_s = per_second(s->sent_bytes + s->offset, host_now(g->host) - s->began);
    }
    return c;
}

struct catch_up group_catch_up(const struct group *g, uint32_t position)
{
    struct host *h = g->host;
    struct consensus_status st;
    group_status(g, &st);
    assert(position < st.config->count);
    const struct member *member = &st.config->members[position];
    if (st.role != ROLE_LEADER || st.lag == 0 || member->replica_id == g->replica_id ||
        !host_node_is_alive(h, member->node_id)) {
        return (struct catch_up){0};
    }
    const uint64_t stored = g->ops->stored_by(g->replica, position);
    if (stored < st.snapshot) {
        return by_snapshot(g, &st, member, stored);
    }
    // Groups take turns at entries from disk, so one that lacks little may still wait for gigabytes.
    struct catch_up c = {.bytes_left = glog_bytes_between(g->log, stored + 1, st.commit)};
    const struct peer *p = host_peer(h, member->node_id);
    struct entry next;
    const bool is_on_disk = c.bytes_left > 0 && glog_get(g->log, stored + 1, &next) == RC_COLD;
    c.bytes_per_s = meter_rate(&p->catch_up, host_now(h)) / max_u32(1, p->blocked_count + p->feeds);
    return is_on_disk || c.bytes_left > LIMIT_PEER_IN_FLIGHT_BYTES ? c : (struct catch_up){0};
}

uint64_t group_bytes_lacking(const struct group *g, uint32_t node)
{
    if (group_is_gone(g) || g->log == NULL || node == g->host->config.node_id) {
        return 0;
    }
    struct consensus_status st;
    group_status(g, &st);
    if (st.role != ROLE_LEADER) {
        return 0;
    }
    const struct member *member = config_find_node(st.config, node);
    const uint64_t stored =
        member ? g->ops->stored_by(g->replica, (uint32_t)(member - st.config->members)) : 0;
    if (stored < st.snapshot) {
        return by_snapshot(g, &st, member, stored).bytes_left;
    }
    return glog_bytes_between(g->log, stored + 1, st.commit);
}

static bool waits_for_others(const struct host *h, const struct peer *p, const struct snap_send *s,
                             bool needs_snapshot)
{
    if (s != NULL) {
        return s->state == TRANSFER_RUNNING && !transfer_has_piece(s) && !s->is_reading;
    }
    if (needs_snapshot) {
        return h->snap_sends_count >= h->snap_sends_max;
    }
    return p->blocked_count > 0 && meter_rate(&p->catch_up, host_now(h)) > 0;
}

enum copy_progress group_copy_progress(const struct group *g, uint32_t node, struct copy_mark *mark)
{
    struct consensus_status st;
    group_status(g, &st);
    const struct member *member = config_find_node(st.config, node);
    if (st.role != ROLE_LEADER || member == NULL || member->replica_id == g->replica_id) {
        return COPY_IDLE;
    }
    const uint32_t position = (uint32_t)(member - st.config->members);
    if (member->is_voter && group_catch_up(g, position).bytes_left == 0) {
        return COPY_IDLE;
    }
    const struct peer *p = host_peer(g->host, node);
    const struct snap_send *s = transfer_find(g, member->replica_id);
    struct copy_mark at = {.stored = g->ops->stored_by(g->replica, position)};
    if (s != NULL) {
        const uint64_t of_piece = s->is_repeat ? s->piece.bytes.len : s->offset;
        at.sent_bytes = s->wanted == SNAPSHOT_POSITION_OFFER ? 0 : s->sent_bytes + of_piece;
    } else if (p->fragment.group == g) {
        at.sent_bytes = p->fragment.offset;
    }
    if (at.stored > mark->stored) {
        *mark = at;
        return COPY_ADVANCED;
    }
    if (at.sent_bytes > mark->sent_bytes) {
        mark->sent_bytes = at.sent_bytes;
        return COPY_ADVANCED;
    }
    if (at.sent_bytes < mark->sent_bytes && mark->restarts < RESTARTS_MAX) {
        mark->sent_bytes = at.sent_bytes;
        mark->restarts++;
    }
    return waits_for_others(g->host, p, s, at.stored < st.snapshot) ? COPY_WAITING : COPY_IDLE;
}

static bool is_far_behind(const struct group *g)
{
    struct consensus_status st;
    group_status(g, &st);
    for (uint32_t i = 0; st.lag > 0 && i < st.config->count; i++) {
        if (group_catch_up(g, i).bytes_left >= FAR_BYTES) {
            return true;
        }
    }
    return false;
}

void host_each_far_behind(struct host *h, void (*each)(void *ctx, struct group *g), void *ctx)
{
    if (h->snap_sends_count == 0 && host_catch_up_rate(h) == 0) {
        return;
    }
    uint32_t pos = 0, count = 0;
    for (struct group *g; count < VISITED_MAX && (g = map_next(&h->map, &pos, NULL, NULL)) != NULL;) {
        if (g->leader_node == h->config.node_id && !group_is_gone(g) && is_far_behind(g)) {
            each(ctx, g);
            count++;
        }
    }
}
