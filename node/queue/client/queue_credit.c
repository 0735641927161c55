// SPDX-License-Identifier: Apache-2.0
// Queue sessions, client side: consumers whose channel decides how much they get (queue_credit.h).
//
// One command takes a consumer's credit away and gives back what lies behind its last delivery, so the queue
// keeps its order. Deliveries are dropped until that command is applied, because they may be among those that
// went back. The session then asks the leader to go on behind the last one.
#include "node/queue/queue_credit.h"
#include "node/queue/wire/queue_parts.h"

// Returns NULL if the consumer takes no more commands.
static struct queue_client_consumer *find_running(const struct queue_session *s, uint32_t consumer)
{
    struct queue_client_consumer *c = map_get(&s->consumers, consumer);
    return c && !c->is_cancelling && !s->is_closing && s->state != SESSION_ENDED ? c : NULL;
}

static uint64_t push_window(struct queue_session *s, struct queue_client_consumer *c, uint32_t prefetch,
                            uint32_t credit, const struct queue_settle_wire *returned)
{
    struct buf body = {0};
    buf_u32(&body, c->id);
    buf_u32(&body, credit);
    buf_u32(&body, prefetch);
    buf_u32(&body, returned != NULL);
    if (returned) {
        buf_bytes(&body, returned, sizeof(*returned));
    }
    const uint64_t seq = queue_client_push(s, QUEUE_COMMAND_CREDIT, 0, c->id, buf_span(&body));
    buf_deinit(&body);
    c->has_credit = credit > 0;
    c->uncredited = c->unsent_grant = 0;
    c->allowed = 0;
    return seq;
}

void queue_session_set_prefetch(struct queue_session *s, uint32_t consumer, uint32_t prefetch)
{
    struct queue_client_consumer *c = find_running(s, consumer);
    if (!c) {
        return;
    }
    push_window(s, c, prefetch, prefetch == 0 ? LIMIT_PREFETCH_UNLIMITED : 0, NULL);
    c->prefetch = prefetch;
    c->is_counted = false;
    if (c->awaits_room) {
        c->awaits_room = false;
        c->wants_resume = true;
        queue_session_mark_consumer(s, c);
    }
}

void queue_credit_withhold(struct queue_session *s, struct queue_client_consumer *c)
{
    const struct queue_settle_wire behind_last = {
        .first = c->last + 1, .last = UINT64_MAX, .consumer = c->id, .how = QUEUE_WITHHELD};
    c->withheld_seq = push_window(s, c, 0, 0, &behind_last);
    queue_inbox_clear(c);
}

void queue_credit_stop(struct queue_session *s, struct queue_client_consumer *c)
{
    push_window(s, c, 0, 0, NULL);
}

void queue_session_revoke(struct queue_session *s, uint32_t consumer)
{
    struct queue_client_consumer *c = find_running(s, consumer);
    if (c) {
        c->prefetch = 0;
        c->is_counted = true;
        queue_credit_withhold(s, c);
    }
}

void queue_credit_applied(struct queue_session *s, uint32_t consumer, uint64_t seq)
{
    struct queue_client_consumer *c = map_get(&s->consumers, consumer);
    if (c && c->withheld_seq == seq) {
        c->withheld_seq = 0;
        c->wants_resume = true;
        queue_session_mark_consumer(s, c);
    }
}

void queue_session_grant(struct queue_session *s, uint32_t consumer, uint32_t count)
{
    struct queue_client_consumer *c = find_running(s, consumer);
    if (c) {
        c->unsent_grant += count;
        c->allowed += count;
        if (!queue_numbers_has_unsettled(&c->numbers)) {
            c->progress.moved_ns = queue_service_now(s->service);
        }
        queue_session_mark_consumer(s, c);
    }
}

// The settles that defer messages must come first, also those of this worker's other sessions.
void queue_session_claim(struct queue_session *s, uint32_t consumer, struct span tokens)
{
    if (!find_running(s, consumer)) {
        return;
    }
    queue_settles_push(s);
    list_remove(&s->dirty);  // The push puts it behind the others.
    struct buf body = {0};
    buf_u32(&body, consumer);
    buf_span_bytes(&body, tokens);
    queue_client_push(s, QUEUE_COMMAND_CLAIM, 0, consumer, buf_span(&body));
    buf_deinit(&body);
    s->has_modified = true;
    queue_session_charge(s, s->service->config.budget);
}

static uint64_t push_credit(struct queue_session *s, const struct queue_client_consumer *c, uint32_t count)
{
    const uint32_t body[2] = {c->id, count};
    return queue_client_push(s, QUEUE_COMMAND_CREDIT, 0, c->id, span_of(body, sizeof(body)));
}

// A consumer without a prefetch count has its credit topped up as its socket takes the deliveries.
void queue_credit_send(struct queue_session *s, struct queue_client_consumer *c)
{
    // The leader takes QUEUE_CREDIT_STEP or more for a top-up, for which it starts no early deliveries.
    while (c->unsent_grant > 0 && find_running(s, c->id)) {
        const uint32_t count = c->unsent_grant < QUEUE_CREDIT_STEP ? c->unsent_grant : QUEUE_CREDIT_STEP - 1;
        c->granted_seq = push_credit(s, c, count);
        c->unsent_grant -= count;
    }
    c->unsent_grant = 0;
    if (c->has_credit && c->uncredited >= QUEUE_CREDIT_STEP && !c->is_cancelling) {
        push_credit(s, c, c->uncredited);
        c->uncredited = 0;
    }
}

struct queue_credit_status queue_session_credit(const struct queue_session *s, uint32_t consumer)
{
    const struct queue_client_consumer *c = find_running(s, consumer);
    return (struct queue_credit_status){
        .held = c ? c->held : 0,
        .is_pending = c && (c->unsent_grant > 0 || c->granted_seq > s->applied[QUEUE_STREAM_CONTROL])};
}
