// SPDX-License-Identifier: Apache-2.0
// A node's side of the standing leases (lease.h): its reports, its own lease, and the answers that it holds
// back.
#include "metastore/metastore_internal.h"
#include "node/base/minmax.h"

// After an answer has waited, more are likely to. Other nodes learn what is visible only with each round.
#define WAITING_NS NS_PER_S

// ---- the lease ----

// The workers stop using the lease before the leader hears of that.
static void give_back(struct metastore *m)
{
    atomic_store(&m->shared_lease_until, 0);
    m->holder.returned_stamp = m->holder.stamp;
    m->holder.pending_stamp = 0;
}

void metastore_give_up_lease(struct metastore *m)
{
    give_back(m);
}

// Whether a worker is a whole round behind the first. The leader compares a node with the majority, so it
// bars nobody if most nodes have such a worker, and answers would wait for the end of their leases.
static bool has_late_worker(struct metastore *m, uint64_t seen, uint64_t now)
{
    struct lease_holder *h = &m->holder;
    if (seen >= h->timed_index) {
        h->timed_index = atomic_load(&m->workers[0].shared_seen);
        h->timed_at = now;
    }
    return now >= h->timed_at + LEASE_ROUND_NS;
}

static void use_pending_grant(struct metastore *m, uint64_t seen)
{
    struct lease_holder *h = &m->holder;
    if (h->pending_stamp != 0 && seen >= h->pending_index) {
        assert(h->pending_stamp > h->returned_stamp);
        assert(h->pending_stamp <= h->stamp);
        const uint64_t until = max_u64(atomic_load(&m->shared_lease_until), h->pending_stamp + LEASE_NS);
        atomic_store(&m->shared_lease_until, until);
        h->pending_stamp = 0;
    }
}

// What a leader of any term has granted or announced stays true.
void lease_take_notice(struct metastore *m, const Cluster__LeaseNotice *notice)
{
    struct lease_holder *h = &m->holder;
    if (notice->visible > atomic_load(&m->shared_visible)) {
        atomic_store(&m->shared_visible, notice->visible);
        h->answers_due = 0;
    }
    h->is_report_due |= notice->wants_report != 0;
    if (notice->is_barred) {
        give_back(m);
        return;
    }
    // A pending grant is kept, because a busy node might never catch up with the latest.
    const bool is_valid =
        notice->session == m->session && notice->stamp > h->returned_stamp && notice->stamp <= h->stamp;
    if (is_valid && h->pending_stamp == 0) {
        h->pending_stamp = notice->stamp;
        h->pending_index = notice->index;
    }
}

// ---- reports ----

static void send_report(struct metastore *m, uint64_t now)
{
    struct lease_holder *h = &m->holder;
    h->stamp = max_u64(now, h->stamp + 1);
    Cluster__LeaseReport report = CLUSTER__LEASE_REPORT__INIT;
    report.session = m->session;
    report.term = h->reported.term;
    report.stamp = h->stamp;
    report.returned_stamp = h->returned_stamp;
    report.seen = h->reported.seen;
    report.commit = h->reported.commit;
    report.is_waiting = h->reported.is_waiting;
    report.n_absent = h->reported.absent.count;
    report.absent = h->reported.absent.ids;
    if (h->reported.leader_node == m->config.node_id) {
        lease_take_report(m, m->config.node_id, &report);
        return;
    }
    Cluster__MetaRequest envelope = CLUSTER__META_REQUEST__INIT;
    envelope.report = &report;
    requests_send(m, h->reported.leader_node, FRAME_META, &envelope.base);
}

static void report_news(struct metastore *m, const struct consensus_status *status, uint64_t seen,
                        uint64_t now)
{
    struct lease_holder *h = &m->holder;
    struct absent_nodes absent = {0};
    for (uint32_t i = 0; i < status->config->count; i++) {
        if (!host_node_is_alive(m->host, status->config->members[i].node_id)) {
            absent.ids[absent.count++] = status->config->members[i].node_id;
        }
    }
    const bool is_waiting = now < h->waiting_until || !list_is_empty(&h->answers);
    const bool has_new_leader =
        status->term != h->reported.term || status->leader_node != h->reported.leader_node;
    const bool has_news = seen != h->reported.seen || is_waiting != h->reported.is_waiting ||
                          memcmp(&absent, &h->reported.absent, sizeof(absent)) != 0;
    // The leader waits for a holder's workers anyway, so a holder's commit index is no news.
    const uint64_t commit = status->commit;
    const bool has_new_commit = commit > max_u64(h->reported.commit, seen) && !metastore_holds_lease(m, 0);
    if (!h->is_report_due && !has_new_leader && !has_news && !has_new_commit) {
        return;
    }
    h->is_report_due = false;
    h->reported.term = status->term;
    h->reported.leader_node = status->leader_node;
    h->reported.seen = seen;
    h->reported.commit = commit;
    h->reported.is_waiting = is_waiting;
    h->reported.absent = absent;
    if (status->leader_node != 0) {
        send_report(m, now);
    }
}

// ---- answers ----

static bool may_answer(const struct request *r, uint64_t now)
{
    return r->wait_index <= atomic_load(&r->m->shared_visible) || now >= r->deadline;
}

void lease_await_visible(void *request)
{
    struct request *r = request;
    struct lease_holder *h = &r->m->holder;
    const uint64_t now = metastore_now(r->m);
    h->waiting_until = now + WAITING_NS;
    h->answers_due = min_u64(h->answers_due, may_answer(r, now) ? now : r->deadline);
    list_add_tail(&h->answers, &r->link);
}

static void release_answers(struct metastore *m, uint64_t now)
{
    struct lease_holder *h = &m->holder;
    h->answers_due = UINT64_MAX;
    list_each(item, &h->answers)
    {
        struct request *r = list_entry(item, struct request, link);
        if (may_answer(r, now)) {
            list_remove(item);
            list_add_tail(&m->ended, item);
        } else {
            h->answers_due = min_u64(h->answers_due, r->deadline);
        }
    }
}

// ---- the turn ----

uint64_t lease_turn(struct metastore *m, const struct consensus_status *status, uint64_t now)
{
    struct lease_holder *h = &m->holder;
    uint64_t due = UINT64_MAX;
    if (m->workers[0].knows_leases) {
        const uint64_t seen = current_seen_by_all(m);
        if (!atomic_load(&m->shared_sees_majority)) {
            give_back(m);  // The others may take this process for ended (lease_leader.c).
        }
        if (has_late_worker(m, seen, now)) {
            give_back(m);
        }
        report_news(m, status, seen, now);
        due = lease_leader_turn(m, status, now);
        use_pending_grant(m, seen);
        due = h->is_report_due ? now : due;
    }
    if (now >= h->answers_due) {
        release_answers(m, now);
    }
    return min_u64(due, h->answers_due);
}
