// SPDX-License-Identifier: Apache-2.0
// A small engine whose leader is chosen outside, for the conformance suite.
// The one granted an epoch appends a no-op and sends its log; the others take what fits and cut what
// conflicts. Commit is a majority that has the entry, synced or not: the weaker contract (streams).
#pragma once
#include "tests/unit/consensus/raft_cluster.h"

struct replica {
    uint64_t id, epoch, leader, last, durable, commit, applied, snapshot, snapshot_term, log_epoch,
        term_first;
    uint64_t terms[4096];  // By index; the script is short.
    uint64_t match[LIMIT_MEMBERS], next[LIMIT_MEMBERS];
    uint64_t round, read_id;  // The barrier that waits for `round`; 0: none.
    uint64_t round_acked[LIMIT_MEMBERS];
    uint64_t told[LIMIT_MEMBERS][2];  // The commit index and the round that were sent last.
    struct config config;
};

static struct replica *granted_create(const struct replica_start *start)
{
    struct replica *r = mem_zalloc(sizeof(*r));
    r->id = start->replica_id;
    r->epoch = start->hard_state.term;
    r->last = r->durable = start->last;
    r->commit = r->applied = r->snapshot = start->snapshot_index;
    r->snapshot_term = start->snapshot_term;
    r->log_epoch = 1;
    config_copy(&r->config, &start->config);
    for (uint32_t i = 0; i < start->runs_count; i++) {
        for (uint64_t at = start->runs[i].first; at <= start->last; at++) {
            r->terms[at] = start->runs[i].term;
        }
    }
    r->terms[r->snapshot] = r->snapshot_term;
    return r;
}
static void granted_destroy(struct replica *r)
{
    free(r);
}
static bool granted_leads(const struct replica *r)
{
    return r->leader == r->id;
}
static void granted_commit(struct replica *r, struct consensus_out *out)
{
    uint32_t have[4096] = {0};
    for (uint64_t at = r->commit + 1; at <= r->last; at++) {
        for (uint32_t i = 0; i < r->config.count; i++) {
            have[at] += r->config.members[i].replica_id == r->id || r->match[i] >= at;
        }
        if (have[at] > r->config.count / 2 && at >= r->term_first) {
            r->commit = at;
            out->commit_changed = true;
        }
    }
    uint32_t confirmed = 0;
    for (uint32_t i = 0; i < r->config.count; i++) {
        confirmed += r->config.members[i].replica_id == r->id || r->round_acked[i] == r->round;
    }
    if (r->read_id != 0 && confirmed > r->config.count / 2 && r->commit >= r->term_first) {
        out->reads[out->reads_count].id = r->read_id;
        out->reads[out->reads_count++].index = r->commit;
        r->read_id = 0;
    }
}
static enum rc granted_propose(struct replica *r, uint32_t count, uint64_t *first, uint64_t *term,
                               struct consensus_out *out)
{
    consensus_out_reset(out);
    if (!granted_leads(r)) {
        return RC_NOT_LEADER;
    }
    *first = r->last + 1;
    *term = r->epoch;
    for (uint32_t k = 0; k < count; k++) {
        r->terms[++r->last] = r->epoch;
    }
    granted_commit(r, out);
    out->wants_send = true;
    return RC_OK;
}
static void granted_epoch(struct replica *r, uint64_t epoch, uint64_t leader, const struct config *c,
                          uint64_t now_ns, struct consensus_out *out)
{
    consensus_out_reset(out);
    if (epoch <= r->epoch) {
        return;
    }
    r->epoch = epoch;
    r->leader = leader;
    out->reads_failed = r->read_id != 0;
    r->read_id = 0;
    config_copy(&r->config, c);
    out->has_hard_state = out->role_changed = true;
    out->hard_state = (struct hard_state){.term = epoch, .vote = leader};
    if (granted_leads(r)) {
        for (uint32_t i = 0; i < LIMIT_MEMBERS; i++) {
            r->match[i] = 0;
            r->next[i] = r->last + 1;
        }
        out->has_noop = out->wants_send = true;
        out->append_index = r->term_first = ++r->last;
        out->append_term = r->terms[r->last] = epoch;
        granted_commit(r, out);
    }
}
static void granted_append(struct replica *r, const struct consensus_msg *m, struct consensus_out *out)
{
    bool fits = m->index <= r->last && (m->index <= r->commit || r->terms[m->index] == m->index_term);
    struct consensus_msg *reply = &out->msgs[out->msgs_count].msg;
    out->msgs[out->msgs_count++].gate = GATE_AFTER_WAL;
    *reply = (struct consensus_msg){
        .type = MSG_APPEND_REPLY, .group = 1, .from = r->id, .to = m->from, .term = r->epoch};
    reply->is_rejected = !fits;
    reply->read_round = m->read_round;
    reply->hint_index = m->index == 0 ? 0 : m->index - 1 < r->last ? m->index - 1 : r->last;
    if (!fits) {
        return;
    }
    uint64_t end = m->index + m->count;
    for (uint64_t at = m->index + 1; at <= end; at++) {
        uint64_t term = 0;
        for (uint32_t k = 0; k < m->runs_count && m->runs[k].first <= at; k++) {
            term = m->runs[k].term;
        }
        if (at <= r->last && r->terms[at] == term) {
            continue;
        }
        if (at <= r->last) {
            out->truncate_from = at;
            r->durable = r->durable < at ? r->durable : at - 1;
            r->log_epoch++;
        }
        out->accept_from = at;
        out->accept_to = r->last = end;
        for (uint64_t i = at, run = 0; i <= end; i++) {
            run += run + 1 < m->runs_count && m->runs[run + 1].first <= i;
            r->terms[i] = m->runs[run].term;
        }
        break;
    }
    reply->index = reply->acked = end;
    uint64_t commit = m->commit < end ? m->commit : end;
    out->commit_changed = commit > r->commit;
    r->commit = commit > r->commit ? commit : r->commit;
}
static void granted_step(struct replica *r, const struct consensus_msg *m, uint64_t now_ns,
                         struct consensus_out *out)
{
    consensus_out_reset(out);
    if (m->term != r->epoch) {
        return;
    }
    if (m->type == MSG_APPEND) {
        granted_append(r, m, out);
    }
    for (uint32_t i = 0; m->type == MSG_APPEND_REPLY && i < r->config.count; i++) {
        if (r->config.members[i].replica_id == m->from) {
            r->round_acked[i] = m->read_round > r->round_acked[i] ? m->read_round : r->round_acked[i];
            r->match[i] = m->is_rejected || m->acked < r->match[i] ? r->match[i] : m->acked;
            r->next[i] = m->is_rejected          ? m->hint_index + 1
                         : r->next[i] > m->acked ? r->next[i]
                                                 : m->acked + 1;
        }
    }
    if (granted_leads(r)) {
        granted_commit(r, out);
        out->wants_send = true;
    }
}
static void granted_config_appended(struct replica *r, const struct config *c)
{
}
static void granted_durable(struct replica *r, uint64_t epoch, uint64_t index, uint64_t now_ns,
                            struct consensus_out *out)
{
    consensus_out_reset(out);
    if (epoch == r->log_epoch && index > r->durable) {
        r->durable = index < r->last ? index : r->last;
    }
}
static void granted_hard_state_durable(struct replica *r, struct hard_state hs, uint64_t now_ns,
                                       struct consensus_out *out)
{
    consensus_out_reset(out);
}
static void granted_applied(struct replica *r, uint64_t index, uint64_t now_ns, struct consensus_out *out)
{
    consensus_out_reset(out);
    r->applied = index;
}
static uint64_t granted_deadline(const struct replica *r)
{
    return UINT64_MAX;
}
static void granted_next_send(struct replica *r, uint32_t i, struct consensus_send *out)
{
    out->kind = SEND_NOTHING;
    if (!granted_leads(r) || r->config.members[i].replica_id == r->id ||
        (r->next[i] > r->last && r->told[i][0] == r->commit && r->told[i][1] == r->round)) {
        return;
    }
    r->told[i][0] = r->commit;
    r->told[i][1] = r->round;
    out->kind = SEND_APPEND;
    out->to = &r->config.members[i];
    out->last = r->last;
    uint64_t prev = r->next[i] - 1;
    out->msg = (struct consensus_msg){.type = MSG_APPEND,
                                      .group = 1,
                                      .from = r->id,
                                      .to = out->to->replica_id,
                                      .term = r->epoch,
                                      .index = prev,
                                      .index_term = r->terms[prev],
                                      .read_round = r->round,
                                      .commit = r->commit};
}
static void granted_sent(struct replica *r, uint32_t i, uint64_t last_index_sent, uint64_t now_ns)
{
    r->next[i] = last_index_sent + 1;
}
static enum rc granted_read_barrier(struct replica *r, uint64_t id, uint64_t now_ns,
                                    struct consensus_out *out)
{
    consensus_out_reset(out);
    if (!granted_leads(r)) {
        return RC_NOT_LEADER;
    }
    if (r->read_id != 0) {
        return RC_BUSY;
    }
    r->read_id = id;
    r->round++;
    out->wants_send = true;
    granted_commit(r, out);
    return RC_OK;
}
static void granted_link_reset(struct replica *r, uint32_t node_id, uint64_t now_ns,
                               struct consensus_out *out)
{
    consensus_out_reset(out);
    const struct member *m = config_find_node(&r->config, node_id);
    if (m != NULL && granted_leads(r)) {
        r->next[m - r->config.members] = r->last;  // Its answer to the last entry says what it lacks.
        out->wants_send = true;
    }
}
static void granted_node_alive(struct replica *r, uint32_t node_id, bool is_alive, uint64_t now_ns,
                               struct consensus_out *out)
{
    granted_link_reset(r, node_id, now_ns, out);
}
static enum rc granted_transfer(struct replica *r, uint64_t replica_id, uint64_t now_ns,
                                struct consensus_out *out)
{
    consensus_out_reset(out);
    return granted_leads(r) ? RC_UNSUPPORTED : RC_NOT_LEADER;
}
static enum rc granted_change(struct replica *r, const struct member_change *c, uint64_t now_ns,
                              struct consensus_out *out)
{
    consensus_out_reset(out);
    return granted_leads(r) ? RC_UNSUPPORTED : RC_NOT_LEADER;
}
static void granted_snapshot_taken(struct replica *r, uint64_t index, uint64_t term)
{
    r->snapshot = index;
    r->snapshot_term = term;
}
static void granted_step_down(struct replica *r, uint64_t now_ns, struct consensus_out *out)
{
    consensus_out_reset(out);
}
static void granted_status(const struct replica *r, struct consensus_status *out)
{
    *out = (struct consensus_status){.role = granted_leads(r) ? ROLE_LEADER : ROLE_FOLLOWER,
                                     .term = r->epoch,
                                     .leader = r->leader,
                                     .first = r->snapshot + 1,
                                     .last = r->last,
                                     .durable = r->durable,
                                     .commit = r->commit,
                                     .applied = r->applied,
                                     .snapshot = r->snapshot,
                                     .log_epoch = r->log_epoch,
                                     .config = &r->config,
                                     .is_ready = granted_leads(r) && r->applied >= r->term_first};
}
static uint64_t granted_term_at(const struct replica *r, uint64_t index)
{
    return index < r->snapshot || index > r->last ? 0 : r->terms[index];
}
static void granted_check(const struct replica *r)
{
    ck_assert_uint_le(r->commit, r->last);
    ck_assert_uint_le(r->durable, r->last);
}
static const struct consensus_ops granted_ops = {
    .name = "granted",
    .traits = {.elects_itself = false, .commit_is_synced = false},
    .quorum = &quorum_of_majorities,
    .create = granted_create,
    .destroy = granted_destroy,
    .propose = granted_propose,
    .step = granted_step,
    .config_appended = granted_config_appended,
    .durable = granted_durable,
    .hard_state_durable = granted_hard_state_durable,
    .applied = granted_applied,
    .deadline = granted_deadline,
    .next_send = granted_next_send,
    .sent = granted_sent,
    .read_barrier = granted_read_barrier,
    .transfer = granted_transfer,
    .change_members = granted_change,
    .snapshot_taken = granted_snapshot_taken,
    .epoch_granted = granted_epoch,
    .step_down = granted_step_down,
    .status = granted_status,
    .link_reset = granted_link_reset,
    .node_alive = granted_node_alive,
    .term_at = granted_term_at,
    .check = granted_check,
};
