// SPDX-License-Identifier: Apache-2.0
// A receiver's credit, drain and echo (OASIS AMQP 1.0, part 2, section 2.6.7).
//
// A queue is granted the link's credit in portions, and loses all of it when the client lowers it. A log
// needs no grants, because it stops delivering as soon as it is paused.
//
// A drain goes in rounds. The queue takes back what it was granted and is asked for its ready messages. If
// there are any, it is granted that many, and the next round starts when they have come. Other consumers may
// take them first. So when a round brings nothing for a while, the queue is asked whether anything is under
// way, and the drain ends if not.
#include "node/base/limits.h"
#include "node/base/mem.h"
#include "node/base/moves.h"
#include "node/protocol/amqp10/client.h"
#include "node/queue/consumer_progress.h"
#include "node/queue/queue_modify.h"

enum { GRANT_MAX = LIMIT_PREFETCH_UNLIMITED };
enum { COUNT_TIMEOUT_MS = 5000, DRAIN_IDLE_MS = 1000, LOG_DRAIN_IDLE_MS = 250 };

// Freed by the queue's answer, which may come after the link has ended.
struct amqp10_count {
    struct amqp10_link *link;
};

static void count_ready(struct amqp10_link *l);

static void on_counted(void *ctx, enum rc rc, const struct queue_info *info)
{
    struct amqp10_link *l = ((struct amqp10_count *)ctx)->link;
    free(ctx);
    if (l && rc == RC_TIMEOUT && l->drain == AMQP10_DRAIN_COUNTING) {
        count_ready(l);
    } else if (l) {
        l->count = NULL;
        l->has_count = true;
        // A drain does not wait for the end of a pause, or for a delivery rate.
        uint64_t ready = rc != RC_OK ? 0 : info->ready - (l->wants_drain ? info->held_back : 0);
        if (rc == RC_OK && l->has_claimed) {
            ready += info->claimed;
        }
        l->available = ready < UINT32_MAX ? (uint32_t)ready : UINT32_MAX;
        amqp10_link_due(l);
    }
}

static void count_ready(struct amqp10_link *l)
{
    l->count = mem_alloc(sizeof(*l->count));
    l->count->link = l;
    l->has_count = false;
    if (l->is_log || !subscription_ask_counts(&l->subscription, COUNT_TIMEOUT_MS, on_counted, l->count)) {
        l->has_count = true;
        free(l->count);
        l->count = NULL;
    }
}

// The credit that no message has been taken from the queue for.
static uint32_t open_credit(const struct amqp10_link *l)
{
    return l->credit - (l->credit > 0 && l->message.len > 0 && l->held_pos == 0);
}

static void take_back(struct amqp10_link *l)
{
    if (l->granted > 0) {
        subscription_revoke(&l->subscription);
        l->granted = 0;
    }
}

// Raises the queue's credit to `wanted` once half of that is used.
static void grant(struct amqp10_link *l, uint32_t wanted)
{
    wanted = wanted < GRANT_MAX ? wanted : GRANT_MAX;
    if (!l->is_log && l->granted < wanted && (l->granted <= wanted / 2 || wanted < GRANT_MAX)) {
        subscription_grant(&l->subscription, wanted - l->granted);
        l->granted = wanted;
    }
}

// ---- drain ----

// A drain may be given up in any state, and waits for deliveries anew after each one.
static void move(struct amqp10_link *l, enum amqp10_drain next)
{
    static const uint32_t ALLOWED[] = {
        [AMQP10_DRAIN_NONE] = MOVE_TO(AMQP10_DRAIN_SYNCING) | MOVE_TO(AMQP10_DRAIN_TAKING),
        [AMQP10_DRAIN_SYNCING] = MOVE_TO(AMQP10_DRAIN_COUNTING),
        [AMQP10_DRAIN_COUNTING] = MOVE_TO(AMQP10_DRAIN_TAKING) | MOVE_TO(AMQP10_DRAIN_DONE),
        [AMQP10_DRAIN_TAKING] =
            MOVE_TO(AMQP10_DRAIN_SYNCING) | MOVE_TO(AMQP10_DRAIN_TAKING) | MOVE_TO(AMQP10_DRAIN_DONE),
        [AMQP10_DRAIN_DONE] = 0,
    };
    assert(next == AMQP10_DRAIN_NONE || move_is_allowed(ALLOWED, l->drain, next));
    assert(next == AMQP10_DRAIN_NONE || (l->wants_drain && l->subscription.queue));
    assert(list_is_empty(&l->draining_link) || next == AMQP10_DRAIN_TAKING);
    l->drain = next;
}

static void await_deliveries(struct amqp10_link *l)
{
    struct amqp10_client *c = l->session->client;
    move(l, AMQP10_DRAIN_TAKING);
    l->drain_at = connection_now(&c->conn) + (l->is_log ? LOG_DRAIN_IDLE_MS : DRAIN_IDLE_MS) * NS_PER_MS;
    if (list_is_empty(&l->draining_link)) {
        list_add_tail(&c->draining, &l->draining_link);
    }
    if (l->drain_at < c->drain_at) {
        c->drain_at = l->drain_at;
        connection_deadline_changed(&c->conn);
    }
}

static void end_round(struct amqp10_link *l, enum amqp10_drain next)
{
    list_remove(&l->draining_link);
    list_remove(&l->sync.link);
    move(l, next);
}

// Whether a log has more or may have, so that its silence is that of a slow disk or link.
static bool awaits_read(struct amqp10_link *l)
{
    const struct subscription *s = &l->subscription;
    if (!l->is_log || l->has_reached_end || s->is_queue_gone) {
        return false;
    }
    struct consumer_status status = {0};
    return queue_session_consumer_status(s->queue, s->consumer, &status) &&
           (status.lag > 0 || status.is_lag_unknown) && status.unacknowledged < AMQP10_LOG_UNSETTLED_MAX;
}

static void on_under_way(void *ctx, enum rc rc, const struct queue_info *info)
{
    struct amqp10_link *l = ((struct amqp10_count *)ctx)->link;
    free(ctx);
    if (!l) {
        return;
    }
    l->count = NULL;
    if (l->drain == AMQP10_DRAIN_TAKING && rc != RC_TIMEOUT && info->under_way == 0) {
        end_round(l, AMQP10_DRAIN_DONE);
    }
    amqp10_link_due(l);
}

static void ask_under_way(struct amqp10_link *l)
{
    if (!l->count) {
        l->count = mem_alloc(sizeof(*l->count));
        l->count->link = l;
        queue_session_ask_under_way(l->subscription.queue, l->subscription.consumer, COUNT_TIMEOUT_MS,
                                    on_under_way, l->count);
    }
}

void amqp10_credit_tick(struct amqp10_client *c)
{
    struct list all;
    list_init(&all);
    list_splice(&all, &c->draining);
    c->drain_at = UINT64_MAX;
    const uint64_t now = connection_now(&c->conn);
    for (struct list *item; (item = list_pop(&all));) {
        struct amqp10_link *l = list_entry(item, struct amqp10_link, draining_link);
        if (now < l->drain_at) {
            list_add_tail(&c->draining, item);
            c->drain_at = l->drain_at < c->drain_at ? l->drain_at : c->drain_at;
        } else if (l->is_paused || subscription_is_grant_pending(&l->subscription) || awaits_read(l)) {
            await_deliveries(l);
        } else if (!l->is_log && !l->subscription.is_queue_gone) {
            ask_under_way(l);
            await_deliveries(l);
        } else {
            end_round(l, AMQP10_DRAIN_DONE);
            amqp10_link_due(l);
        }
    }
}

static void on_synced(struct queue_wait *w)
{
    amqp10_link_due(container_of(w, struct amqp10_link, sync));
}

static void run_rounds(struct amqp10_link *l)
{
    if (l->is_log) {
        if (l->drain == AMQP10_DRAIN_NONE) {
            l->has_reached_end = false;
            await_deliveries(l);
        }
        return;
    }
    if (l->drain == AMQP10_DRAIN_NONE || (l->drain == AMQP10_DRAIN_TAKING && l->granted == 0)) {
        end_round(l, AMQP10_DRAIN_SYNCING);
        take_back(l);
        l->sync.done = on_synced;
        if (!subscription_sync_counts(&l->subscription, &l->sync)) {
            list_init(&l->sync.link);
        }
    }
    if (l->drain == AMQP10_DRAIN_SYNCING && list_is_empty(&l->sync.link) && !l->count) {
        move(l, AMQP10_DRAIN_COUNTING);
        count_ready(l);
    }
    const bool is_counted = l->drain == AMQP10_DRAIN_COUNTING && l->has_count;
    const bool is_waiting_consumer = l->has_activity && !l->is_active;  // Another one gets all messages.
    if ((is_counted && l->available == 0) ||
        (is_waiting_consumer && (is_counted || l->drain == AMQP10_DRAIN_TAKING))) {
        end_round(l, AMQP10_DRAIN_DONE);
    } else if (is_counted) {
        grant(l, l->available < l->credit ? l->available : l->credit);
        await_deliveries(l);
    }
}

void amqp10_credit_answer(struct amqp10_link *l)
{
    if (l->wants_drain) {
        l->delivery_count += l->credit;
        l->credit = 0;
    }
    if (l->wants_drain || l->wants_echo) {
        amqp10_send_flow(l->session, l, l->wants_drain);
    }
    l->wants_drain = l->wants_echo = false;
}

// The answer must not overtake a message, so nothing happens while one is partly sent or could be sent.
static void run_drain(struct amqp10_link *l)
{
    if (l->message.len > 0 && (l->held_pos > 0 || l->credit > 0)) {
        return;
    }
    if (l->credit > 0) {
        run_rounds(l);
    }
    if (l->credit == 0 || l->drain == AMQP10_DRAIN_DONE) {
        end_round(l, AMQP10_DRAIN_NONE);
        take_back(l);
        amqp10_credit_answer(l);
    }
}

// ---- claims ----

static bool read_tokens(const struct amqp10_value *array, struct buf *tokens)
{
    if (array->type != AMQP10_ARRAY || array->count > QUEUE_CLAIM_TOKENS_MAX) {
        return false;
    }
    struct amqp10_items items = amqp10_items_of(array);
    for (struct amqp10_value token; amqp10_next(&items, &token);) {
        if (token.type != AMQP10_STRING || token.bytes.len > QUEUE_TOKEN_BYTES_MAX) {
            return false;
        }
        buf_str16(tokens, token.bytes);
    }
    return !items.r.is_bad;
}

// The claim reaches the queue before the credit of the same frame, which the backlog would use up otherwise.
static void claim(struct amqp10_link *l, const struct amqp10_value *array)
{
    struct buf tokens = {0};
    if (!read_tokens(array, &tokens)) {
        amqp10_session_fail(l->session, AMQP10_INVALID_FIELD,
                            AMQP10_DEFERRAL_TOKENS
                            " must be an array of at most 256 strings, each of at most 256 bytes");
    } else if (tokens.len > 0) {
        if (l->wants_drain) {  // It starts again, and must not take back what the claim has brought.
            end_round(l, AMQP10_DRAIN_NONE);
            take_back(l);
        }
        l->has_claimed = true;
        subscription_claim(&l->subscription, buf_span(&tokens));
    }
    buf_deinit(&tokens);
}

// ---- the link's events ----

void amqp10_credit_on_flow(struct amqp10_link *l, const struct amqp10_composite *flow)
{
    if (amqp10_has(flow, FLOW_CREDIT)) {
        const uint32_t unseen = l->delivery_count - amqp10_uint(flow, FLOW_DELIVERY_COUNT);
        const uint32_t credit = amqp10_uint(flow, FLOW_CREDIT);
        l->credit = credit > unseen ? credit - unseen : 0;
    }
    l->wants_drain = amqp10_uint(flow, FLOW_DRAIN);
    if (!l->wants_drain) {
        end_round(l, AMQP10_DRAIN_NONE);
    }
    if (amqp10_uint(flow, FLOW_ECHO) && !l->wants_echo && !l->wants_drain) {
        l->wants_echo = true;
        l->has_count = false;
    }
    if (l->granted > open_credit(l)) {
        take_back(l);
    }
    amqp10_link_due(l);
    const struct amqp10_value tokens = amqp10_find(&flow->fields[FLOW_PROPERTIES], AMQP10_DEFERRAL_TOKENS);
    if (tokens.type != AMQP10_NULL) {
        claim(l, &tokens);
    }
}

void amqp10_credit_on_delivery(struct amqp10_link *l)
{
    l->granted -= l->granted > 0;
    if (l->drain == AMQP10_DRAIN_TAKING) {
        await_deliveries(l);
    }
    amqp10_link_due(l);
}

void amqp10_credit_run(struct amqp10_link *l)
{
    if (l->subscription.is_queue_gone) {
        return;
    }
    if (l->wants_drain) {
        run_drain(l);
        return;
    }
    grant(l, open_credit(l));
    if (l->wants_echo && !l->has_count && !l->count) {
        count_ready(l);
    }
    // A client that has taken its credit away expects no transfer behind the answer.
    if (l->wants_echo && l->has_count && l->held_pos == 0) {
        l->wants_echo = false;
        amqp10_send_flow(l->session, l, false);
    }
}

void amqp10_credit_stop(struct amqp10_link *l)
{
    end_round(l, AMQP10_DRAIN_NONE);
    if (l->count) {
        l->count->link = NULL;
        l->count = NULL;
    }
}
