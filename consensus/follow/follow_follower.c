// SPDX-License-Identifier: Apache-2.0
// The follower: takes what continues its log, cuts a tail that conflicts with the leader's, and acknowledges
// only what it has both compared with the leader's log and stored.
#include "consensus/follow/follow_state.h"

static struct consensus_msg *reply(struct replica *r, struct consensus_out *out)
{
    out->msgs[out->msgs_count].gate = GATE_AFTER_WAL;
    struct consensus_msg *m = &out->msgs[out->msgs_count++].msg;
    *m = (struct consensus_msg){
        .type = MSG_APPEND_REPLY, .group = r->group, .from = r->id, .to = r->leader, .term = r->epoch};
    return m;
}

static void reject(struct replica *r, uint64_t index, uint64_t hint, struct consensus_out *out)
{
    struct consensus_msg *m = reply(r, out);
    m->is_rejected = true;
    m->index = index;
    m->hint_index = hint;
    m->hint_term = follow_epoch_at(r, hint);
}

// The leader's first probe may have come before this replica knew the epoch.
void follow_greet(struct replica *r, struct consensus_out *out)
{
    reject(r, FOLLOW_GREETING, r->last, out);
}

void follow_acknowledge(struct replica *r, bool is_forced, struct consensus_out *out)
{
    const uint64_t acked = follow_min(r->matched, r->durable);
    if (is_forced || acked > r->acked) {
        struct consensus_msg *m = reply(r, out);
        m->index = r->matched;
        m->acked = r->acked = acked;
        m->commit = r->commit;
        m->read_round = r->round;
    }
}

static void cut(struct replica *r, uint64_t from, struct consensus_out *out)
{
    while (r->runs_count > 0 && r->runs[r->runs_count - 1].first >= from) {
        r->runs_count--;
    }
    if (from <= r->base) {
        from = 1;
        r->base = r->base_epoch = 0;
        r->runs_count = 0;
    }
    r->last = from - 1;
    r->durable = follow_min(r->durable, r->last);
    r->commit = follow_min(r->commit, r->last);
    r->applied = follow_min(r->applied, r->last);
    r->matched = follow_min(r->matched, r->last);
    r->log_epoch++;
    out->truncate_from = from;
}

// Returns true if the log holds the entry that the message follows. Otherwise it answers the message.
static bool is_continued(struct replica *r, const struct consensus_msg *m, struct consensus_out *out)
{
    if (m->index >= r->base && m->index <= r->last && follow_epoch_at(r, m->index) == m->index_term) {
        return true;
    }
    if (m->index < r->base && m->hint_index >= r->base) {
        reject(r, m->index, r->base, out);  // The logs can be compared only from the base on.
        return false;
    }
    const uint64_t hint = m->index > r->base ? follow_agreement(r, m->index - 1, m->index_term) : 0;
    if (m->index <= r->base) {
        cut(r, 1, out);  // Even what has expired here is not the leader's.
    }
    reject(r, m->index, hint > r->base ? hint : r->base, out);
    return false;
}

static void accept_entries(struct replica *r, const struct consensus_msg *m, struct consensus_out *out)
{
    const uint64_t end = m->index + m->count;
    for (uint32_t i = 0; i < m->runs_count; i++) {
        const uint64_t run_end = i + 1 < m->runs_count ? m->runs[i + 1].first - 1 : end;
        uint64_t index = m->runs[i].first;
        while (index <= run_end && index <= r->last && follow_epoch_at(r, index) == m->runs[i].term) {
            index++;
        }
        if (index > run_end) {
            continue;
        }
        if (index <= r->last) {
            cut(r, index, out);
        }
        out->accept_from = out->accept_from == 0 ? index : out->accept_from;
        out->accept_to = end;
        follow_extend(r, run_end, m->runs[i].term);
    }
}

void follow_on_append(struct replica *r, const struct consensus_msg *m, struct consensus_out *out)
{
    if (r->catch_up_index == 0) {
        r->catch_up_index = m->hint_index;
    }
    if (!is_continued(r, m, out)) {
        return;
    }
    accept_entries(r, m, out);
    r->matched = m->index + m->count > r->matched ? m->index + m->count : r->matched;
    r->round = m->read_round > r->round ? m->read_round : r->round;
    const uint64_t commit = follow_min(m->commit, r->matched);
    if (commit > r->commit) {
        r->commit = commit;
        out->commit_changed = true;
    }
    follow_acknowledge(r, m->acked != 0, out);
}
