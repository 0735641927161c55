// SPDX-License-Identifier: Apache-2.0
// Queue sessions, client side: answers and deliveries from the leader (README's failure table).
//
// Every answer names the attach it belongs to; those of an earlier one are dropped, since the new attach tells the same
// and more. Call backs may use the session in any way, closing included: a session is freed in a turn only.
#include "node/base/rare.h"
#include "node/base/retry.h"
#include "node/queue/queue_pair.h"
#include "node/queue/wire/queue_parts.h"
#include <stdlib.h>

static bool is_current(const struct queue_session *s, uint32_t attach)
{
    return attach == s->attach && (s->state == SESSION_ATTACHING || s->state == SESSION_ATTACHED);
}

// ---- applied -------------------------------------------------------------------------------------------------------

void queue_client_publishes_applied(struct queue_session *s, uint64_t through, const struct queue_seq_range *rejected, uint32_t count)
{
    struct queue_pending *p = &s->pending[QUEUE_STREAM_PUBLISH];
    uint64_t before = s->applied[QUEUE_STREAM_PUBLISH];
    if (through > queue_pending_last(p)) {
        s->service->metrics.bad_items++;
        return;
    }
    if (through <= before) {
        return;
    }
    while (p->count > 0 && p->first <= through) {
        queue_pending_pop(p);
    }
    s->applied[QUEUE_STREAM_PUBLISH] = through;
    queue_pair_note_progress(s->service, s->link->group);
    if (s->sent[QUEUE_STREAM_PUBLISH] < through) {
        s->sent[QUEUE_STREAM_PUBLISH] = through;
    }
    struct buf list = {0};
    for (uint32_t i = 0; i < count; i++) {
        for (uint64_t seq = rejected[i].first; seq <= rejected[i].last && seq <= through; seq++) {
            if (seq > before) {
                buf_u64(&list, seq - s->publish_base);
            }
        }
    }
    uint32_t n = (uint32_t)(list.len / sizeof(uint64_t));
    s->service->metrics.rejected += n;
    if (!s->is_closing && s->cb->settled) {
        s->cb->settled(s->head.ctx, s, through - s->publish_base, (const uint64_t *)(const void *)list.ptr, n);
    }
    buf_deinit(&list);
    const uint64_t window = queue_session_charge(s, s->service->config.budget);
    if (s->is_full && s->charged <= window - window / 4) {
        s->is_full = false;
        if (!s->is_closing && s->cb->writable) {
            s->cb->writable(s->head.ctx, s);
        }
    }
    if (s->is_closing || !list_is_empty(&s->queries)) {
        queue_session_mark(s);
    }
}

static void cancel_done(struct queue_session *s, uint32_t id)
{
    struct queue_client_consumer *c = map_remove(&s->consumers, id);
    if (!c) {
        return;
    }
    // What the queue set aside for it and the client has not seen goes back: nothing is delivered behind cancel-ok.
    queue_settles_add_logged(s, id, c->last + 1, UINT64_MAX, QUEUE_UNSEEN);
    if (s->recent == c) {
        s->recent = NULL;
    }
    const bool is_withdrawn = c->is_withdrawn;
    list_remove(&c->due);
    queue_inbox_close(c);
    if (queue_numbers_has_unsettled(&c->numbers)) {
        map_put(&s->cancelled, id, c);
    } else {
        queue_client_consumer_free(c);
    }
    if (!s->is_closing && !is_withdrawn && s->cb->cancel_done) {
        s->cb->cancel_done(s->head.ctx, s, id);
    }
}

// Cancels a consumer that the channel has not asked to cancel.
static void withdraw(struct queue_session *s, struct queue_client_consumer *c)
{
    if (!c->is_cancelling && !s->is_end_sent) {
        c->is_withdrawn = true;
        queue_session_cancel(s, c->id);
    }
}

static void consume_done(struct queue_session *s, uint32_t id)
{
    struct queue_client_consumer *c = map_get(&s->consumers, id);
    if (!c) {
        return;
    }
    c->is_ready = c->refusal == RC_OK;
    if (!c->is_ready) {
        withdraw(s, c);  // Which also lets the queue forget the refusal.
    }
    if (!s->is_closing && s->cb->consume_done) {
        s->cb->consume_done(s->head.ctx, s, id, c->refusal);
    }
}

void queue_client_refusals(struct queue_session *s, uint32_t attach, struct span refusals)
{
    for (struct reader r = reader_of(refusals); reader_left(&r) >= sizeof(struct queue_refusal) && is_current(s, attach);) {
        struct queue_client_consumer *c = map_get(&s->consumers, reader_u32(&r));
        const bool is_deleted = reader_u32(&r) != 0;
        if (c && !c->is_ready) {
            c->refusal = is_deleted ? RC_NOT_FOUND : RC_CONFLICT;
        }
    }
}

// The cancel goes first, so that the consumer does not get the overdue messages again.
void queue_client_timed_out(struct queue_session *s, uint32_t attach, const struct queue_timeout_wire *w)
{
    if (!is_current(s, attach) || s->is_closing) {
        return;
    }
    struct queue_client_consumer *c = map_get(&s->consumers, w->consumer);
    const uint64_t through = c && c->last < w->through ? c->last : w->through;
    if (through == 0) {
        return;
    }
    s->needs_end = true;
    struct queue_client_consumer *holder = c ? c : map_get(&s->cancelled, w->consumer);
    if (holder && through > holder->overdue) {
        holder->overdue = through;
    }
    const bool is_news = c && !c->is_cancelling;
    if (is_news && c->id != 0) {
        c->is_withdrawn = true;
        queue_client_hand_over(s, c, through);
    } else {
        queue_settles_add_logged(s, w->consumer, 1, through, QUEUE_OVERDUE);
    }
    if (is_news && s->cb->consumer_timed_out) {
        s->cb->consumer_timed_out(s->head.ctx, s, w->consumer, w->timeout_ms);
    }
}

static void controls_applied(struct queue_session *s, uint64_t through)
{
    struct queue_pending *p = &s->pending[QUEUE_STREAM_CONTROL];
    if (through > queue_pending_last(p)) {
        s->service->metrics.bad_items++;
        return;
    }
    while (p->count > 0 && p->first <= through) {
        struct queue_pending_item item = *queue_pending_at(p, p->first);
        s->applied[QUEUE_STREAM_CONTROL] = p->first;
        queue_pending_pop(p);
        if (item.kind == QUEUE_COMMAND_CHECKOUT) {
            queue_pending_trim(p);  // The consumer may be idle for a long time.
            consume_done(s, item.aux);
        } else if (item.kind == QUEUE_COMMAND_CANCEL) {
            cancel_done(s, item.aux);
        } else if (item.kind == QUEUE_COMMAND_CREDIT) {
            queue_credit_applied(s, item.aux, s->applied[QUEUE_STREAM_CONTROL]);
        } else if (item.kind == QUEUE_COMMAND_SETTLE && item.aux != 0 && !s->is_closing) {
            queue_client_hand_over(s, map_get(&s->consumers, item.aux), 0);
        }
    }
    if (s->has_modified) {
        queue_session_charge(s, s->service->config.budget);
    }
    if (s->sent[QUEUE_STREAM_CONTROL] < s->applied[QUEUE_STREAM_CONTROL]) {
        s->sent[QUEUE_STREAM_CONTROL] = s->applied[QUEUE_STREAM_CONTROL];
    }
    if (!list_is_empty(&s->queries)) {
        const struct queue_query *y = list_entry(s->queries.next, struct queue_query, link);
        // The answer comes with or before the seq. It did not: an attach tells it.
        s->needs_query = y->seq != 0 && y->seq <= s->applied[QUEUE_STREAM_CONTROL] && !y->is_answered;
        if (s->needs_query) {
            queue_service_arm_check(s->service);
        }
    }
    if (s->is_closing) {
        queue_session_mark(s);
    }
}

void queue_client_applied(struct queue_session *s, uint32_t attach, const uint64_t seq[QUEUE_STREAMS],
                          const struct queue_seq_range *rejected, uint32_t rejected_count)
{
    if (!is_current(s, attach) || s->state != SESSION_ATTACHED) {
        return;
    }
    s->asked_at = queue_service_now(s->service);
    controls_applied(s, seq[QUEUE_STREAM_CONTROL]);
    queue_client_publishes_applied(s, seq[QUEUE_STREAM_PUBLISH], rejected, rejected_count);
    queue_session_end_waits(s);
    queue_quiet_update(s);
}

// ---- attached or not -----------------------------------------------------------------------------------------------

void queue_client_attached(struct queue_session *s, uint32_t attach, const uint64_t seq[QUEUE_STREAMS], uint32_t ahead,
                           const struct queue_seq_range *rejected, uint32_t rejected_count)
{
    if (!is_current(s, attach) || s->state != SESSION_ATTACHING) {
        return;
    }
    queue_session_move(s, SESSION_ATTACHED);
    s->was_open = s->is_traced = true;
    s->is_pause_dirty = s->is_paused;
    queue_link_found(s->link, s->place.node);
    const uint64_t sent = s->sent[QUEUE_STREAM_PUBLISH];
    for (int i = 0; i < QUEUE_STREAMS; i++) {
        s->sent[i] = s->applied[i];
    }
    // What the leader has need not be sent, were it only to find out that its disk is slow. It cannot have what we have not sent.
    const uint64_t has = seq[QUEUE_STREAM_PUBLISH] + ahead;
    s->sent[QUEUE_STREAM_PUBLISH] = has <= sent && has > s->sent[QUEUE_STREAM_PUBLISH] ? has : s->sent[QUEUE_STREAM_PUBLISH];
    s->service->metrics.commands_resent += sent - s->sent[QUEUE_STREAM_PUBLISH];
    queue_client_applied(s, attach, seq, rejected, rejected_count);
    queue_session_mark(s);
}

void queue_client_not_leader(struct queue_session *s, uint32_t attach, uint32_t from_node, uint32_t hint, bool has_no_trace)
{
    if (has_no_trace && attach <= s->attach && s->attach - attach < QUEUE_TRACES) {
        s->traces &= ~(1ull << attach % QUEUE_TRACES);
    }
    if (is_current(s, attach)) {
        const bool is_orderly = has_no_trace && s->state == SESSION_ATTACHED;
        queue_link_failed(s->link, from_node, hint);
        queue_session_seek(s);
        s->in_doubt = is_orderly ? s->applied[QUEUE_STREAM_PUBLISH] : s->in_doubt;
    }
    if (queue_session_is_untouched(s)) {
        queue_session_mark(s);  // Clients that try again and again would leave one each time while there is no majority.
    }
}

void queue_client_refused(struct queue_session *s, uint32_t attach)
{
    if (!is_current(s, attach) || s->was_open) {
        return;
    }
    // At most a get or a consumer was sent under the old counter (queue_attach.c), and the queue has taken back
    // what that took. What is pending names the session: rewrite it.
    struct queue_service *q = s->service;
    queue_session_seek(s);
    map_remove(&q->sessions, s->id.counter);
    s->id.counter = (uint64_t)q->config.worker << 48 | q->next_counter++;
    s->is_traced = false;
    s->traces = 0;
    map_put(&q->sessions, s->id.counter, s);
    for (int i = 0; i < QUEUE_STREAMS; i++) {
        struct queue_pending *p = &s->pending[i];
        for (uint64_t seq = p->first; seq <= queue_pending_last(p); seq++) {
            const struct queue_pending_item *item = queue_pending_at(p, seq);
            assert(!item->block || item->block->refs == 1);  // Never the log's bytes: nothing was sent yet.
            memcpy(item->ptr + offsetof(struct queue_command_wire, counter), &s->id.counter, sizeof(s->id.counter));
            if (item->block) {
                block_set_sum(item->block, 0, 0, 0);  // It is of the bytes before.
            }
        }
    }
    queue_link_seek(s->link, 0);
    if (queue_session_is_untouched(s)) {
        queue_session_mark(s);  // Closed meanwhile: no link will attach it again.
    }
}

void queue_client_tell_ended(struct queue_session *s, bool is_deleted)
{
    uint32_t pos = 0;
    struct queue_client_consumer *c;
    while (!s->is_closing && (c = map_next(&s->consumers, &pos, NULL, NULL)) != NULL) {
        if (c->id != 0 && !c->is_withdrawn && s->cb->consumer_lost) {
            s->cb->consumer_lost(s->head.ctx, s, c->id);
        }
    }
    if (!s->is_closing && s->cb->ended) {
        s->cb->ended(s->head.ctx, s, is_deleted);
    }
}

static void refuse_new_consumers(struct queue_session *s)
{
    uint32_t pos = 0;
    for (struct queue_client_consumer *c; !s->is_closing && (c = map_next(&s->consumers, &pos, NULL, NULL));) {
        if (c->id != 0 && !c->is_ready && !c->is_withdrawn && s->cb->consume_done) {
            c->is_withdrawn = true;
            s->cb->consume_done(s->head.ctx, s, c->id, RC_NOT_FOUND);
        }
    }
}

void queue_client_ended(struct queue_session *s, bool is_deleted)
{
    if (s->state == SESSION_ENDED) {
        return;
    }
    queue_session_seek(s);
    s->is_deleted = is_deleted;
    if (!is_deleted) {
        queue_home_reject_publishes(s);
    } else if (s->is_held_for_deletion) {
        // The deletion has been told that the queue had none of these messages and consumers.
        queue_client_reject_pending(s);
        refuse_new_consumers(s);
    } else if (!s->has_given_up) {
        refuse_new_consumers(s);  // A leader may have found it unused, and been lost before it could say so.
    }
    queue_session_move(s, SESSION_ENDED);
    if (s->is_closing) {
        queue_session_mark(s);
        return;
    }
    if (!s->has_given_up) {
        queue_client_tell_ended(s, is_deleted);
    }
    queue_session_end_waits(s);
}

void queue_client_expect(struct queue_session *s, uint32_t attach, uint32_t stream, uint64_t seq)
{
    if (!is_current(s, attach) || s->state != SESSION_ATTACHED || stream >= QUEUE_STREAMS) {
        return;
    }
    if (seq > s->applied[stream] && seq <= s->sent[stream]) {
        s->service->metrics.commands_resent += s->sent[stream] - seq + 1;
        s->sent[stream] = seq - 1;
        queue_session_mark(s);
    }
}

// ---- gets, purges, deliveries --------------------------------------------------------------------------------------

static void query_done(struct queue_session *s, struct queue_query *y, enum rc rc, const struct queue_message *m)
{
    struct queue_query done = *y;
    list_remove(&y->link);
    free(y);
    if (done.kind == QUEUE_COMMAND_PURGE) {
        if (!s->is_closing && s->cb->purge_done) {
            s->cb->purge_done(s->head.ctx, s, done.token, done.number);
        }
    } else {
        s->service->metrics.gets++;
        s->has_got_message = m != NULL;
        if (!s->is_closing && s->cb->get_done) {
            s->cb->get_done(s->head.ctx, s, done.token, rc, m, done.ready);
        }
    }
    if (!list_is_empty(&s->queries)) {
        queue_session_mark(s);
    }
}

void queue_client_query(struct queue_session *s, uint32_t attach, const struct queue_query_wire *w)
{
    if (!is_current(s, attach) || list_is_empty(&s->queries)) {
        return;
    }
    struct queue_query *y = list_entry(s->queries.next, struct queue_query, link);
    if (y->seq != w->seq || y->kind != w->kind || (y->is_answered && !w->is_unreadable)) {
        return;
    }
    s->asked_at = queue_service_now(s->service);
    y->is_answered = true;
    y->number = w->number;
    y->ready = w->ready;
    s->needs_query = false;
    if (y->kind == QUEUE_COMMAND_PURGE || y->number == 0) {
        query_done(s, y, RC_OK, NULL);
    } else if (w->is_unreadable == QUEUE_GET_DAMAGED) {
        y->seq = 0;
        y->is_answered = false;
        queue_session_mark(s);
    } else if (w->is_unreadable) {
        s->needs_end = true;
        query_done(s, y, RC_CORRUPT, NULL);  // Not settled: it goes back with the channel.
    }
}

void queue_client_probed(struct queue_session *s, uint32_t attach, uint64_t probe, bool is_empty)
{
    if (!is_current(s, attach) || list_is_empty(&s->queries)) {
        return;
    }
    struct queue_query *y = list_entry(s->queries.next, struct queue_query, link);
    if (y->probe == 0 || y->probe != probe) {
        return;
    }
    s->asked_at = queue_service_now(s->service);
    y->probe = 0;
    if (is_empty) {
        y->ready = 0;
        query_done(s, y, RC_OK, NULL);
    } else {
        y->needs_log = true;
        queue_session_mark(s);
    }
}

static void size_push(struct queue_client_consumer *c, uint32_t size)
{
    if (c->sizes_count == c->sizes_cap) {
        uint32_t cap = c->sizes_cap ? c->sizes_cap * 2 : 16;
        uint32_t *sizes = mem_alloc(cap * sizeof(*sizes));
        for (uint32_t i = 0; i < c->sizes_count; i++) {
            sizes[i] = c->sizes[(c->sizes_head + i) & (c->sizes_cap - 1)];
        }
        free(c->sizes);
        c->sizes = sizes;
        c->sizes_head = 0;
        c->sizes_cap = cap;
    }
    c->sizes[(c->sizes_head + c->sizes_count++) & (c->sizes_cap - 1)] = size;
    c->waiting += size;
}

// If a new leader lacks the get and it is sent again, it must not take a message for which nobody waits.
static void mark_answered(struct queue_session *s, uint64_t seq)
{
    const struct queue_pending_item *item = queue_pending_at(&s->pending[QUEUE_STREAM_CONTROL], seq);
    if (item && item->kind == QUEUE_COMMAND_GET) {
        struct queue_command_wire fixed;
        memcpy(&fixed, item->ptr, sizeof(fixed));
        fixed.flags |= QUEUE_FLAG_IS_ANSWERED;
        memcpy(item->ptr, &fixed, sizeof(fixed));
    }
}

// The message as its consumer sees it.
static struct queue_message renumber(struct queue_client_consumer *c, const struct queue_message *m)
{
    struct queue_message shown = *m;
    c->last = m->number;
    shown.number = queue_numbers_add(&c->numbers, m->number);
    return shown;
}

// A channel that could not send the message has given it back, or has closed the session.
static void acknowledge_sent(struct queue_session *s, const struct queue_client_consumer *c, uint64_t number)
{
    if (!s->is_closing && !c->numbers.is_last_settled) {
        queue_settles_add(s, c->id, number, number, QUEUE_ACK);
    }
}

static void got(struct queue_session *s, struct queue_client_consumer *c, const struct queue_message *m)
{
    struct queue_query *y = list_is_empty(&s->queries) ? NULL : list_entry(s->queries.next, struct queue_query, link);
    if (y && y->is_answered && y->number == m->number) {
        const bool is_no_ack = y->is_no_ack;
        const struct queue_message shown = renumber(c, m);
        mark_answered(s, y->seq);
        query_done(s, y, RC_OK, &shown);
        if (is_no_ack) {
            acknowledge_sent(s, c, shown.number);
        }
    } else if (y) {
        y->may_lack_message = true;
    }
}

struct queue_client_consumer *queue_client_consumer_for(struct queue_session *s, uint32_t attach, uint32_t consumer)
{
    if (!is_current(s, attach) || s->state != SESSION_ATTACHED || s->is_closing) {
        return NULL;
    }
    return s->recent && s->recent->id == consumer ? s->recent : map_get(&s->consumers, consumer);
}

bool queue_client_awaits(struct queue_session *s, struct queue_client_consumer *c, uint64_t before, uint64_t number)
{
    const uint32_t consumer = c->id;
    if (!c->is_ready || c->is_withdrawn || c->is_muted) {
        return false;
    }
    s->recent = c;
    if (number <= c->last) {
        s->service->metrics.deliveries_repeated++;
        return false;
    }
    if (c->withheld_seq != 0) {
        return false;
    }
    if (consumer != 0 && !c->is_no_ack && s->cb->admits && !s->cb->admits(s->head.ctx, s, consumer)) {
        queue_credit_withhold(s, c);
        return false;
    }
    if (c->is_counted && c->allowed == 0) {
        RARE_BRANCH(early_deliveries_have_used_the_credit);
        queue_credit_withhold(s, c);  // Early deliveries of a former leader have used credit that the queue still has.
        return false;
    }
    if (c->prefetch > 0 && c->held >= c->prefetch) {
        RARE_BRANCH(early_deliveries_have_used_the_prefetch);
        c->awaits_room = true;  // The client holds early deliveries of a former leader, which the queue does not know.
        return false;
    }
    uint64_t now = queue_service_now(s->service);
    if (before > c->last) {
        s->service->metrics.gaps++;
        if (!c->wants_resume && (c->resumed_at == 0 || now - c->resumed_at >= retry_longest_ns(RETRY_SOON))) {
            c->wants_resume = true;
            queue_session_mark_consumer(s, c);
        }
        return false;
    }
    s->asked_at = now;
    return true;
}

// The stop that closes this owner may have taken the message back from another client. The acknowledgement might not
// be read this time either, and one stop would then run a job three times.
static void mute_if_leaving(struct queue_session *s, struct queue_client_consumer *c, const struct queue_message *m)
{
    if (m->acquired_count > 0 && m->number > c->last && c->id != 0 && !c->is_no_ack && s->cb->is_leaving &&
        s->cb->is_leaving(s->head.ctx, s)) {
        c->is_muted = true;
    }
}

void queue_client_deliver(struct queue_session *s, uint32_t attach, uint32_t consumer, uint64_t before,
                          const struct queue_message *m)
{
    struct queue_client_consumer *c = queue_client_consumer_for(s, attach, consumer);
    if (c) {
        mute_if_leaving(s, c, m);
        queue_inbox_add(c, before, m);
    }
}

void queue_client_pass_on(struct queue_session *s, struct queue_client_consumer *c, const struct queue_message *m)
{
    const uint32_t consumer = c->id;
    c->resumed_at = 0;
    s->inbox->served = ++s->service->metrics.delivered;
    s->service->metrics.redelivered += m->acquired_count > 0;
    if (consumer == 0) {
        got(s, c, m);
        return;
    }
    if (!queue_numbers_has_unsettled(&c->numbers)) {
        c->progress.moved_ns = queue_service_now(s->service);
    }
    if (m->acquired_count >= PROGRESS_LOOP_RETURNS) {
        c->progress.looped_ns = queue_service_now(s->service);
        c->progress.loop_returns = m->acquired_count;
    }
    const struct queue_message shown = renumber(c, m);
    c->held += c->prefetch > 0;
    c->allowed -= c->is_counted;
    size_push(c, (uint32_t)m->body.len);
    s->cb->deliver(s->head.ctx, s, consumer, &shown);
    if (c->is_no_ack) {
        acknowledge_sent(s, c, shown.number);
    }
}

// ---- from the wire -------------------------------------------------------------------------------------------------

// APPLIED and ATTACHED: seqs and rejected ranges. The ranges are copied out: they need not be aligned.
static bool read_applied(struct queue_service *q, struct reader *r, uint64_t seq[QUEUE_STREAMS], uint32_t *ahead,
                         const struct queue_seq_range **ranges, uint32_t *count)
{
    const uint8_t *p = reader_take(r, sizeof(struct queue_applied_wire));
    if (!p) {
        return false;
    }
    struct queue_applied_wire w;
    memcpy(&w, p, sizeof(w));
    struct span bytes = reader_span(r, (size_t)w.rejected_count * sizeof(struct queue_seq_range));
    if (r->is_bad) {
        return false;
    }
    seq[QUEUE_STREAM_PUBLISH] = w.publish;
    seq[QUEUE_STREAM_CONTROL] = w.control;
    *ahead = w.publish_ahead;
    q->ranges.len = 0;
    buf_span_bytes(&q->ranges, bytes);
    *ranges = (const void *)q->ranges.ptr;
    *count = w.rejected_count;
    return true;
}

static bool read_query(struct queue_session *s, uint32_t attach, struct reader *r)
{
    const uint8_t *p = reader_take(r, sizeof(struct queue_query_wire));
    if (!p) {
        return false;
    }
    struct queue_query_wire w;
    memcpy(&w, p, sizeof(w));
    queue_client_query(s, attach, &w);
    return true;
}

static bool item_attached(struct queue_session *s, const struct queue_item *item, struct reader *r)
{
    uint64_t seq[QUEUE_STREAMS];
    const struct queue_seq_range *ranges;
    uint32_t count, ahead;
    if (!read_applied(s->service, r, seq, &ahead, &ranges, &count)) {
        return false;
    }
    // The query's answer is taken before the seq that covers it.
    if (is_current(s, item->attach) && s->state == SESSION_ATTACHING && reader_left(r) > 0 &&
        !read_query(s, item->attach, r)) {
        return false;
    }
    queue_client_attached(s, item->attach, seq, ahead, ranges, count);
    return true;
}

static bool item_applied(struct queue_session *s, const struct queue_item *item, struct reader *r)
{
    uint64_t seq[QUEUE_STREAMS];
    const struct queue_seq_range *ranges;
    uint32_t count, ahead;
    if (!read_applied(s->service, r, seq, &ahead, &ranges, &count)) {
        return false;
    }
    queue_client_applied(s, item->attach, seq, ranges, count);
    return true;
}

static bool item_deliver(struct queue_session *s, const struct queue_item *item, struct reader *r)
{
    struct queue_delivery_wire w;
    struct queue_message m;
    enum rc rc;
    if (item->credit == 0 || item->credit > QUEUE_CREDITS) {
        return false;
    }
    if (is_current(s, item->attach) && s->place.lane) {
        queue_inbox_read(s, item->credit - 1, item->body.len + s->service->lanes.lent.len);
    }
    while ((rc = queue_delivery_next(r, &w, &m, s->service->lanes.lent)) == RC_OK) {
        struct queue_client_consumer *c = queue_client_consumer_for(s, item->attach, w.consumer);
        if (!c) {
            continue;
        }
        mute_if_leaving(s, c, &m);
        queue_inbox_add(c, w.before, &m);
    }
    return rc == RC_MORE;
}

static bool item_offer(struct queue_session *s, const struct queue_item *item)
{
    struct queue_offer_wire w;
    if (!queue_item_copy(item, &w, sizeof(w))) {
        return false;
    }
    if (is_current(s, item->attach)) {
        queue_inbox_offer(s, &w);
    }
    return true;
}

static bool item_refusals(struct queue_session *s, const struct queue_item *item, struct reader *r)
{
    const uint8_t type = reader_u8(r);
    queue_client_refusals(s, item->attach, reader_str32(r));
    return type == QUEUE_ITEM_ATTACHED ? item_attached(s, item, r) : type == QUEUE_ITEM_APPLIED && item_applied(s, item, r);
}

static bool item_timed_out(struct queue_session *s, const struct queue_item *item, struct reader *r)
{
    struct queue_timeout_wire w;
    const uint8_t *p = reader_take(r, sizeof(w));
    if (p) {
        memcpy(&w, p, sizeof(w));
        queue_client_timed_out(s, item->attach, &w);
    }
    return p != NULL;
}

void queue_client_item(struct queue_service *q, const struct queue_item *item)
{
    struct queue_session *s = map_get(&q->sessions, item->session.counter);
    if (!s || !queue_session_id_equal(s->id, item->session) || s->link->group != item->group) {
        RARE_BRANCH(answer_to_a_session_that_is_gone);
        return;  // Of a session that is gone.
    }
    struct reader r = reader_of(item->body);
    bool is_good = true;
    if (s->place.lane && item->type != QUEUE_ITEM_INFO_REPLY) {
        s->place.lane->heard_at = queue_service_now(q);
    }
    switch (item->type) {
    case QUEUE_ITEM_INFO_REPLY: {
        const bool leads = reader_u32(&r) == RC_OK;
        queue_client_leader_named(s, item->attach, leads, reader_u32(&r));
        break;
    }
    case QUEUE_ITEM_ATTACHED:
        is_good = item_attached(s, item, &r);
        break;
    case QUEUE_ITEM_NOT_LEADER: {
        const uint32_t hint = reader_u32(&r);
        queue_client_not_leader(s, item->attach, s->place.node, hint, reader_u8(&r) == 1);
        break;
    }
    case QUEUE_ITEM_REFUSED:
        queue_client_refused(s, item->attach);
        break;
    case QUEUE_ITEM_ENDED: {
        // A command that has followed a refused open gets this answer too. The attach then has its own.
        const bool is_deleted = reader_u8(&r) != 0;
        if (is_deleted || s->was_open || item->attach != 0) {
            queue_client_ended(s, is_deleted);
        }
        break;
    }
    case QUEUE_ITEM_APPLIED:
        is_good = item_applied(s, item, &r);
        break;
    case QUEUE_ITEM_REFUSALS:
        is_good = item_refusals(s, item, &r);
        break;
    case QUEUE_ITEM_TIMED_OUT:
        is_good = item_timed_out(s, item, &r);
        break;
    case QUEUE_ITEM_HELD:
        s->is_held_for_deletion = true;
        break;
    case QUEUE_ITEM_ACTIVE:
        queue_client_active(s, item->attach, reader_u32(&r));
        break;
    case QUEUE_ITEM_QUERY:
        is_good = !s->was_open || read_query(s, item->attach, &r);  // ATTACHED was lost; the next one repeats this.
        break;
    case QUEUE_ITEM_PROBED: {
        const uint64_t probe = reader_u64(&r);
        queue_client_probed(s, item->attach, probe, reader_u8(&r) == 1);
        break;
    }
    case QUEUE_ITEM_DELIVER:
        is_good = item_deliver(s, item, &r);
        break;
    case QUEUE_ITEM_OFFER:
        is_good = item_offer(s, item);
        break;
    case QUEUE_ITEM_EXPECT: {
        uint32_t stream = reader_u32(&r);
        queue_client_expect(s, item->attach, stream, reader_u64(&r));
        break;
    }
    default:
        is_good = false;
    }
    if (!is_good || r.is_bad) {
        q->metrics.bad_items++;
    }
}
