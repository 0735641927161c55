// SPDX-License-Identifier: Apache-2.0
// Queue sessions, client side: settles are joined into ranges, which become commands at the next turn.
#include "node/queue/wire/queue_parts.h"
#include "proto/record.h"

static struct queue_client_consumer *find_consumer(const struct queue_session *s, uint32_t consumer)
{
    return s->recent && s->recent->id == consumer ? s->recent : map_get(&s->consumers, consumer);
}

static void release_prefetch(struct queue_session *s, struct queue_client_consumer *c, uint64_t first,
                             uint64_t last)
{
    if (!c || c->held == 0) {
        return;
    }
    c->held -= last - first < c->held ? (uint32_t)(last - first) + 1 : c->held;
    if (c->awaits_room) {
        c->awaits_room = false;
        c->wants_resume = true;
        queue_session_mark_consumer(s, c);
    }
}

static void append_range(struct queue_session *s, struct queue_settle_wire range)
{
    if (s->settles_count == s->settles_cap) {
        s->settles_cap = s->settles_cap ? s->settles_cap * 2 : 8;
        s->settles = mem_realloc(s->settles, s->settles_cap * sizeof(*s->settles));
    }
    s->settles[s->settles_count++] = range;
    queue_session_mark(s);
}

// `running` is the consumer, or NULL if it has been cancelled.
static inline void add_settle(struct queue_session *s, struct queue_client_consumer *running,
                              uint32_t consumer, uint64_t first, uint64_t last, enum queue_settle how)
{
    assert(first <= last);
    if (s->state == SESSION_ENDED) {
        return;
    }
    s->service->metrics.settled++;
    release_prefetch(s, running, first, last);
    // Neighbours join; looking at the last few is enough for acknowledgements that alternate between
    // consumers.
    for (uint32_t i = s->settles_count, tries = 4; i > 0 && tries > 0; i--, tries--) {
        struct queue_settle_wire *w = &s->settles[i - 1];
        if (w->consumer == consumer) {
            if (w->how == how && w->last + 1 == first) {
                w->last = last;
                return;
            }
            break;  // Order among one consumer's settles is kept.
        }
    }
    append_range(s, (struct queue_settle_wire){
                        .first = first, .last = last, .consumer = consumer, .how = (uint32_t)how});
}

// As add_settle, with the numbers that the consumer has seen.
static void translate_settle(struct queue_session *s, uint32_t consumer, uint64_t first, uint64_t last,
                             enum queue_settle how)
{
    struct queue_client_consumer *running = find_consumer(s, consumer);
    struct queue_client_consumer *c = running ? running : map_get(&s->cancelled, consumer);
    if (!c) {
        return;
    }
    uint64_t log_first, log_last;
    while (first <= last && queue_numbers_settle(&c->numbers, &first, last, &log_first, &log_last)) {
        if (how != QUEUE_ACK) {
            s->needs_end = true;  // The end puts what has come back in order.
        }
        if (how == QUEUE_ABANDON) {
            add_settle(s, running, consumer, 0, c->last, QUEUE_RETURN);
        } else if (how == QUEUE_UNSENT && running) {
            c->last = log_first - 1;  // END gives back what follows as unseen.
        } else if (how == QUEUE_UNSENT) {
            add_settle(s, running, consumer, log_first, log_last, QUEUE_UNSEEN);
        } else {
            add_settle(s, running, consumer, log_first, log_last, how);
        }
        if (!c->is_no_ack && (how == QUEUE_ACK || how == QUEUE_DISCARD || how == QUEUE_REJECT)) {
            s->has_final_settles = true;
            s->has_late_settle |= log_first <= c->overdue;
            progress_note_acknowledged(&c->progress, queue_service_now(s->service));
        } else if (how == QUEUE_RELEASE || how == QUEUE_RETURN) {
            progress_note_requeued(&c->progress, queue_service_now(s->service), log_last - log_first + 1);
        }
    }
    if (!running && !queue_numbers_has_unsettled(&c->numbers)) {
        queue_client_consumer_free(map_remove(&s->cancelled, consumer));
    }
}

void queue_settles_add(struct queue_session *s, uint32_t consumer, uint64_t first, uint64_t last,
                       enum queue_settle how)
{
    if (s->modification.len > 0) {
        queue_settles_push(s);
    }
    translate_settle(s, consumer, first, last, how);
}

void queue_settles_add_logged(struct queue_session *s, uint32_t consumer, uint64_t first, uint64_t last,
                              enum queue_settle how)
{
    if (s->modification.len > 0) {
        queue_settles_push(s);
    }
    add_settle(s, find_consumer(s, consumer), consumer, first, last, how);
}

// Settles with the same modification share a command.
void queue_session_modify(struct queue_session *s, uint32_t consumer, uint64_t first, uint64_t last,
                          enum queue_settle how, const struct queue_modification *m)
{
    struct buf encoded = {0};
    buf_u64(&encoded, (uint64_t)m->delay_ms);
    buf_str32(&encoded, m->annotations);
    if (!span_equal(buf_span(&encoded), buf_span(&s->modification))) {
        queue_settles_push(s);
    }
    buf_deinit(&s->modification);
    s->modification = encoded;
    s->has_modified = true;
    translate_settle(s, consumer, first, last, how);
}

void queue_settles_push(struct queue_session *s)
{
    const uint16_t modifies = s->modification.len > 0 ? QUEUE_FLAG_MODIFIES : 0;
    const uint16_t flags = modifies | queue_client_control_flags(s);
    uint32_t at = 0;
    while (at < s->settles_count) {
        uint32_t n =
            s->settles_count - at < QUEUE_SETTLE_RANGES ? s->settles_count - at : QUEUE_SETTLE_RANGES;
        struct queue_pending *pending = &s->pending[QUEUE_STREAM_CONTROL];
        struct buf *scratch = &s->service->scratch;
        scratch->len = 0;
        queue_command_head(scratch, QUEUE_COMMAND_SETTLE, flags, s->id, queue_pending_last(pending) + 1,
                           s->applied[QUEUE_STREAM_PUBLISH]);
        buf_span_bytes(scratch, buf_span(&s->modification));
        buf_u32(scratch, n);
        buf_bytes(scratch, s->settles + at, n * sizeof(*s->settles));
        memcpy(queue_pending_push(pending, (uint32_t)scratch->len, QUEUE_COMMAND_SETTLE, 0), scratch->ptr,
               scratch->len);
        at += n;
    }
    s->settles_count = 0;
    if (s->has_final_settles) {
        s->has_final_settles = false;
        s->final_settle_seq = queue_pending_last(&s->pending[QUEUE_STREAM_CONTROL]);
    }
    if (modifies) {
        buf_deinit(&s->modification);
        queue_session_charge(s, s->service->config.budget);
    }
}

// The leader starts no sync for acknowledgements unless it is told that somebody waits, by an empty settle.
void queue_settles_hurry(struct queue_session *s)
{
    queue_settles_push(s);
    const struct queue_pending *pending = &s->pending[QUEUE_STREAM_CONTROL];
    if (pending->count == 0 || s->state == SESSION_ENDED || s->is_end_sent) {
        return;
    }
    const struct queue_pending_item *last = queue_pending_at(pending, queue_pending_last(pending));
    struct queue_command c;
    if (last->kind == QUEUE_COMMAND_SETTLE &&
        queue_command_decode(span_of(last->ptr, last->len), &c) == RC_OK && c.settle.count > 0 &&
        !(c.fixed.flags & QUEUE_FLAG_TRANSACTIONAL)) {
        const uint32_t ranges = 0;
        queue_client_push(s, QUEUE_COMMAND_SETTLE, 0, 0, span_of(&ranges, sizeof(ranges)));
    }
}
