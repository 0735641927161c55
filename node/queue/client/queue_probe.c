// SPDX-License-Identifier: Apache-2.0
// Finding a queue empty without a log entry, for clients that poll with basic.get.
//
// A session first sends a probe, which changes nothing. The leader answers "empty" if it has applied its
// whole log, has no message that a get could take, and knows that no other leader has committed anything. Its
// lease proves that, or else a read barrier that began after the probe arrived. In every other case the
// session sends the get as a command.
#include "node/queue/fifo/queue_fsm_pace.h"
#include "node/queue/fifo/ready_form.h"
#include "node/queue/leader/queue_leader.h"
#include <stdlib.h>

enum { PROOF_TIMEOUT_NS = 500 * QUEUE_NS_PER_MS };

// A read barrier, which may be answered after the replica has gone.
struct queue_proof {
    struct queue_replica *replica;  // NULL if nobody waits for it any more.
};

// Commands that were proposed earlier may bring a message, and so may the time that a get would carry.
static bool looks_empty(struct queue_replica *r)
{
    const struct queue_fsm *f = queue_replica_state(r);
    const bool has_message = queue_fsm_has_deliverable(f) && !queue_pace_holds_at(f, queue_clock_now(r));
    if (has_message || r->wanted || r->leading->serving->held.count > 0 || queue_unused_is_ending(r)) {
        return false;
    }
    struct consensus_status status;
    group_status(r->handle, &status);
    return status.is_ready && status.term == r->term && r->applied == status.last &&
           queue_fsm_due(f) > queue_clock_now(r);
}

// ---- the session's side ----

// A probe costs a round trip to a leader elsewhere, which is wasted while gets find messages.
static bool is_worth_asking(struct queue_session *s)
{
    if (s->server) {
        return looks_empty(s->server->replica);
    }
    return !s->has_got_message;
}

bool queue_probe_ask(struct queue_session *s, struct queue_query *y)
{
    if (y->probe != 0) {
        return true;
    }
    if (y->kind != QUEUE_COMMAND_GET || y->needs_log || s->pending[QUEUE_STREAM_CONTROL].count > 0 ||
        !host_uses_leases(s->service->config.host) || !is_worth_asking(s)) {
        return false;
    }
    y->probe = ++s->probes;
    if (s->server) {
        queue_server_probe(s->server, y->probe);
        return true;
    }
    struct queue_lane *lane = s->place.lane;
    const size_t at = queue_lane_begin(lane, QUEUE_ITEM_PROBE, s->link->group, s->id, s->attach);
    buf_u64(&lane->out, y->probe);
    queue_lane_end(lane, at);
    return true;
}

// ---- the leader's side ----

void queue_server_probe(struct queue_server *v, uint64_t probe)
{
    v->probe = probe;
    v->probe_proof = PROBE_UNPROVEN;
    list_remove(&v->probing);
    list_add_tail(&v->replica->leading->serving->probing, &v->probing);
    queue_replica_mark(v->replica);
}

static void move_probes(struct queue_serving *serving, enum queue_probe_proof from, enum queue_probe_proof to)
{
    list_each(item, &serving->probing)
    {
        struct queue_server *v = list_entry(item, struct queue_server, probing);
        v->probe_proof = v->probe_proof == from ? to : v->probe_proof;
    }
}

static void proven(void *ctx, enum rc rc)
{
    struct queue_proof *proof = ctx;
    struct queue_replica *r = proof->replica;
    free(proof);
    if (r) {
        r->leading->serving->proof = NULL;
        move_probes(r->leading->serving, PROBE_PROVING, rc == RC_OK ? PROBE_PROVEN : PROBE_UNPROVABLE);
        queue_replica_mark(r);
    }
}

static void prove(struct queue_replica *r)
{
    struct queue_serving *serving = r->leading->serving;
    if (serving->proof) {
        return;
    }
    serving->proof = mem_alloc(sizeof(*serving->proof));
    serving->proof->replica = r;
    move_probes(serving, PROBE_UNPROVEN, PROBE_PROVING);
    if (host_uses_leases(r->service->config.host)) {
        group_lease_barrier(r->handle, PROOF_TIMEOUT_NS, proven, serving->proof);
    } else {
        group_read_barrier(r->handle, PROOF_TIMEOUT_NS, proven, serving->proof);
    }
    r->service->needs_host_turn = true;
}

void queue_probes_abandon(struct queue_serving *serving)
{
    if (serving->proof) {
        serving->proof->replica = NULL;
    }
}

static void answer(struct queue_server *v, bool is_empty)
{
    if (v->local) {
        queue_client_probed(v->local, v->attach, v->probe, is_empty);
        return;
    }
    const size_t at = queue_lane_begin(v->lane, QUEUE_ITEM_PROBED, v->replica->group, v->id, v->attach);
    buf_u64(&v->lane->out, v->probe);
    buf_u8(&v->lane->out, is_empty);
    queue_lane_end(v->lane, at);
}

void queue_probes_answer(struct queue_replica *r)
{
    struct queue_serving *serving = r->leading->serving;
    if (list_is_empty(&serving->probing)) {
        return;
    }
    queue_unused_renew(r);
    const bool is_empty = looks_empty(r);
    const uint64_t lease_ns = is_empty ? group_lease_left_ns(r->handle) : 0;
    struct list round;
    list_init(&round);
    list_splice(&round, &serving->probing);
    for (struct list *item; (item = list_pop(&round)) != NULL;) {
        struct queue_server *v = list_entry(item, struct queue_server, probing);
        if (!is_empty || v->probe_proof == PROBE_UNPROVABLE) {
            answer(v, false);
        } else if (lease_ns > 0 || v->probe_proof == PROBE_PROVEN) {
            answer(v, true);
        } else {
            list_add_tail(&serving->probing, &v->probing);
        }
    }
    if (!list_is_empty(&serving->probing) || (lease_ns > 0 && lease_ns < CONSENSUS_LEASE_NS / 2)) {
        prove(r);
    }
}
