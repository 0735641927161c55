// SPDX-License-Identifier: Apache-2.0
// Deliveries without credit, only for peers of 0.5.0 and older (queue_legacy.h).
#include "node/queue/wire/queue_legacy.h"
#include "node/base/feature.h"
#include <stdatomic.h>

enum {
    TAKEN_STEP_BYTES = LIMIT_REMOTE_CONSUMER_WINDOW / 4,
    FORWARDED_BYTES_MAX = 4 << 20,
};

// The body of QUEUE_ITEM_DROPPED.
struct dropped_wire {
    uint64_t before;  // Of the first delivery.
    uint64_t number;  // Of the last.
    uint32_t consumer;
    uint32_t reserved;
};

// ---- the leader ----

bool queue_legacy_is_needed(const struct queue_server *v)
{
    struct queue_service *q = v->replica->service;
    return v->id.node != q->config.node_id &&
           !feature_is_enabled(FEATURE_DELIVERY_GRANTS, queue_service_level(q));
}

bool queue_legacy_allows(struct queue_server_consumer *c)
{
    struct queue_server *v = c->server;
    if (c->turn.state == TURN_NONE && !queue_legacy_is_needed(v)) {
        v->is_legacy = false;
        queue_deliver_mark_all(v);  // The session stops opening their windows.
        return true;
    }
    return !v->is_paused && (c->fsm->id == 0 || c->sent - c->taken < LIMIT_REMOTE_CONSUMER_WINDOW);
}

bool queue_legacy_item_taken(struct queue_server *v, const struct queue_item *item)
{
    struct reader in = reader_of(item->body);
    struct queue_server_consumer *c = queue_server_consumer_find(v, reader_u32(&in));
    const uint64_t taken = reader_u64(&in);
    if (!in.is_bad && c && taken > c->taken) {
        c->taken = min_u64(taken, c->sent);
        queue_deliver_mark(c);
        queue_replica_mark(v->replica);
    }
    return !in.is_bad;
}

// ---- the worker that reads the link ----

// Returns false unless the deliveries are whole and all for one consumer. A get is no consumer.
static bool summarize(struct span body, struct dropped_wire *out)
{
    struct reader r = reader_of(body);
    struct queue_delivery_wire w;
    struct queue_message m;
    enum rc rc = queue_delivery_next(&r, &w, &m, span_of(NULL, 0));
    if (rc != RC_OK || w.consumer == 0) {
        return false;
    }
    *out = (struct dropped_wire){.before = w.before, .consumer = w.consumer};
    while (rc == RC_OK && w.consumer == out->consumer) {
        out->number = w.number;
        rc = queue_delivery_next(&r, &w, &m, span_of(NULL, 0));
    }
    return rc == RC_MORE;
}

// The link cannot wait for one worker that is far behind.
bool queue_legacy_drop(struct queue_lane *lane, const struct queue_item *item)
{
    const size_t unread =
        lane->unposted_bytes + atomic_load_explicit(&lane->shared_unread_bytes, memory_order_relaxed);
    struct dropped_wire w;
    if (unread < FORWARDED_BYTES_MAX || !summarize(item->body, &w)) {
        lane->unposted_bytes += sizeof(struct queue_item_wire) + item->body.len;
        return false;
    }
    const size_t at = queue_lane_begin(lane, QUEUE_ITEM_DROPPED, item->group, item->session, item->attach);
    buf_bytes(&lane->out, &w, sizeof(w));
    queue_lane_end(lane, at);
    return true;
}

// ---- the session ----

static void ask_again(struct queue_session *s, struct queue_client_consumer *c)
{
    c->wants_resume = true;
    queue_session_mark_consumer(s, c);
}

void queue_legacy_deliver(struct queue_session *s, struct queue_client_consumer *c, uint64_t before,
                          const struct queue_message *m)
{
    if (!queue_client_awaits(s, c, before, m->number)) {
        return;
    }
    if (queue_session_takes(s, m->header.len + m->body.len)) {
        queue_client_pass_on(s, c, m);
    } else {
        ask_again(s, c);  // The leader learns of the pause in the same turn.
    }
}

bool queue_legacy_item_dropped(struct queue_session *s, const struct queue_item *item)
{
    struct dropped_wire w;
    if (!queue_item_copy(item, &w, sizeof(w))) {
        return false;
    }
    struct queue_client_consumer *c = queue_client_consumer_for(s, item->attach, w.consumer);
    if (c && queue_client_awaits(s, c, w.before, w.number)) {
        ask_again(s, c);
    }
    return true;
}

// A session has a sender from the first delivery or offer that came on credit.
bool queue_legacy_owes_taken(const struct queue_session *s, const struct queue_client_consumer *c)
{
    return s->place.lane && !s->inbox.sender && c->taken - c->told >= TAKEN_STEP_BYTES;
}

void queue_legacy_send_taken(struct queue_session *s, struct queue_client_consumer *c)
{
    if (!queue_legacy_owes_taken(s, c)) {
        return;
    }
    c->told = c->taken;
    struct queue_lane *lane = s->place.lane;
    const size_t at = queue_lane_begin(lane, QUEUE_ITEM_TAKEN, s->link->group, s->id, s->attach);
    buf_u32(&lane->out, c->id);
    buf_u64(&lane->out, c->taken);
    queue_lane_end(lane, at);
}
