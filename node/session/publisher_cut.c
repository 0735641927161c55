// SPDX-License-Identifier: Apache-2.0
// Answering publishers while this node is cut off from another (docs/reference/clustering.md, "Partitions").
//
// A queue session keeps its publishes until a leader has them, however long that takes. If a cut keeps a
// session from its queue, the clients that wait for confirms are told that those publishes are rejected, and
// their further ones are rejected at once. What the session holds stays in it, because a log may have a part
// of it already. So a rejected message may still arrive, and the first progress ends the rejections. A queue
// that is within reach is waited for, however slow it is.
#include "node/session/publisher_cut.h"
#include "node/base/minmax.h"
#include "node/base/units.h"
#include "node/queue/queue_reachable.h"
#include "node/session/publisher_parts.h"

// With the second that the failure detector needs, an answer comes within 10 s.
#define STUCK_NS (7 * NS_PER_S)
#define ELECTION_NS (3 * NS_PER_S)  // A queue that has been slow gets this long once it is out of reach.
#define CHECK_NS (250 * NS_PER_MS)
enum { CHECKS_PER_TURN = 1024 };

void session_service_set_cut(struct session_service *s, bool is_cut)
{
    s->cut_at = is_cut ? clock_mono_ns(s->config.clock) : 0;
}

void publisher_set_patient(struct publisher *p, publisher_stuck_fn *stuck)
{
    p->stuck = stuck;
}

bool publisher_is_cut_off(const struct publisher *p)
{
    return p->is_cut_off;
}

// The node's own publishers, such as those of wills and events, have nobody to tell, and wait.
bool publisher_note_cut(struct publisher *p, const struct publisher_queue *pq)
{
    if (p->stuck && (p->is_destroyed || !p->stuck(p->config.ctx, pq->is_replicated))) {
        return false;
    }
    p->is_cut_off = p->config.confirmed && (p->config.session || p->config.user.name.len > 0);
    return p->is_cut_off;
}

static void reject_outstanding(struct publisher_queue *pq)
{
    const bool is_shared = pq->publisher == pq->service->shared.owner;
    if (!is_shared && !publisher_queue_rejects(pq, pq->publisher)) {
        return;
    }
    for (uint32_t i = 0; i < pq->numbers.count; i++) {
        uint64_t *slot = deque_at(&pq->numbers, i, sizeof(*slot));
        const uint64_t token = *slot;
        if (token != 0 && (!is_shared || shared_copy_is_rejected(token, pq))) {
            *slot = 0;
            publisher_queue_answer(pq, token, true);
        }
    }
    if (!is_shared && pq->publisher) {
        publisher_note_outcomes(pq->publisher);
        publisher_queue_set_full(pq, false);  // What the client has sent since needs an answer too.
    }
}

static void check(struct publisher_queue *pq, uint64_t now)
{
    struct session_service *s = pq->service;
    if (pq->progress_at == 0) {
        pq->progress_at = now;
    }
    const bool is_in_reach = !queue_is_out_of_reach(s->config.queues, pq->session, pq->type, pq->group);
    if (is_in_reach && pq->progress_at + STUCK_NS < now + ELECTION_NS) {
        pq->progress_at = now + ELECTION_NS - STUCK_NS;
    }
    if (now >= max_u64(pq->progress_at, s->cut_at) + STUCK_NS) {
        pq->is_stuck = true;
        reject_outstanding(pq);
        return;
    }
    pq->check_at = now + CHECK_NS;
    list_add_tail(&s->awaiting, &pq->awaiting_link);
}

uint64_t publishers_cut_next(const struct session_service *s)
{
    if (s->cut_at == 0 || list_is_empty(&s->awaiting)) {
        return UINT64_MAX;
    }
    return list_entry(s->awaiting.next, struct publisher_queue, awaiting_link)->check_at;
}

void publishers_cut_turn(struct session_service *s)
{
    if (s->cut_at == 0) {
        return;
    }
    const uint64_t now = clock_mono_ns(s->config.clock);
    for (int i = 0; i < CHECKS_PER_TURN && publishers_cut_next(s) <= now; i++) {
        struct publisher_queue *pq =
            list_entry(list_pop(&s->awaiting), struct publisher_queue, awaiting_link);
        if (pq->publisher && publisher_queue_is_open(pq) && pq->settled < pq->published) {
            check(pq, now);
        }
    }
}
