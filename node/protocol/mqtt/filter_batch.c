// SPDX-License-Identifier: Apache-2.0
// Making the changes of several filters at once (filter_batch.h).
//
// Each binding is a command of its own, so it has its own permission check, guard and outcome. The commands
// are submitted in one turn, and so share a commit. The stages are these, and most batches skip some:
//
//   1. The session is stored with its open backlogs, before any topic takes another way.
//   2. The bindings are made or moved.
//   3. The subscriptions are granted.
//   4. The session is stored before a binding goes, so that it never has a subscription without a binding.
//   5. The bindings that no subscription needs are removed.
#include "node/base/reply_code.h"
#include "node/protocol/mqtt/outbox/outbox.h"

enum { MEMBERS_MAX = 128 };

struct batch_member {
    struct batch_member *next;
    struct mqtt_client *client;
    struct mqtt_filter_change change;
    struct topology_call call;
    size_t reason_at;  // In mqtt_request.reasons.
    uint64_t keys[2];  // The hashes of both forms of its binding key.
    // What remains to be done for it. A failure ends it too.
    enum { NEEDS_BINDING, NEEDS_GRANT, NEEDS_UNBINDING, IS_DONE } stage;
};

static struct mqtt_filter_batch *batch_of(const struct mqtt_client *c)
{
    return &c->request->batch;
}

// ---- gathering ----

static void hash_keys(const struct mqtt_client *c, const struct mqtt_terms *t, uint64_t keys[2])
{
    const struct mqtt_terms other = mqtt_with_other_key(t);
    struct mqtt_key_storage storage;
    keys[0] = hash_bytes(mqtt_binding_key(c->service, t, &storage));
    keys[1] = hash_bytes(mqtt_binding_key(c->service, &other, &storage));
}

static bool has_key(const struct batch_member *m, uint64_t key)
{
    return m->keys[0] == key || m->keys[1] == key;
}

// The members are no subscriptions yet, so qos_routing.c cannot see that a topic would change its way twice.
// And a direct subscription gets its queue by closing the backlogs early, which is too soon for a move.
static bool must_follow(const struct mqtt_filter_change *later, const struct mqtt_filter_change *earlier)
{
    if (later->way != earlier->way) {
        return mqtt_filters_may_overlap(later->terms.filter, earlier->terms.filter);
    }
    return (later->kind == MQTT_CHANGE_MOVE && earlier->kind == MQTT_CHANGE_GET_QUEUE) ||
           (later->kind == MQTT_CHANGE_GET_QUEUE && earlier->kind == MQTT_CHANGE_MOVE);
}

static bool is_full(const struct mqtt_client *c)
{
    return batch_of(c)->count == MEMBERS_MAX || budget_is_tight(c->service->shared->budget, BUDGET_INPUT);
}

bool mqtt_batch_takes(struct mqtt_client *c, const struct mqtt_filter_change *change)
{
    const struct mqtt_filter_batch *batch = batch_of(c);
    if (batch->count == 0) {
        return true;
    }
    // A backlog must not get the topics that leave another, so those of a batch all have one direction.
    const bool is_shared = change->way == MQTT_BY_SHARED_QUEUE;
    if (is_full(c) || (c->request->open_ways != 0 && !is_shared && change->way != batch->way)) {
        return false;
    }
    if (change->kind == MQTT_CHANGE_UNSUBSCRIBE) {
        return true;
    }
    uint64_t keys[2];
    hash_keys(c, &change->terms, keys);
    for (const struct batch_member *m = batch->first; m; m = m->next) {
        if (has_key(m, keys[0]) || has_key(m, keys[1]) || must_follow(change, &m->change)) {
            return false;
        }
    }
    return true;
}

void mqtt_batch_add(struct mqtt_client *c, const struct mqtt_filter_change *change)
{
    struct mqtt_filter_batch *batch = batch_of(c);
    struct buf *reasons = &c->request->reasons;
    const struct mqtt_terms *t = &change->terms;
    struct batch_member *m = mem_alloc(sizeof(*m));
    *m = (struct batch_member){.client = c, .change = *change, .reason_at = reasons->len};
    if (change->kind == MQTT_CHANGE_UNSUBSCRIBE) {
        m->stage = change->way == MQTT_BY_SHARED_QUEUE ? IS_DONE : NEEDS_UNBINDING;
        buf_u8(reasons, MQTT_SUCCESS);
    } else {
        m->stage = change->kind == MQTT_CHANGE_DIRECT ? NEEDS_GRANT : NEEDS_BINDING;
        hash_keys(c, t, m->keys);
        buf_u8(reasons, t->options & MQTT_OPTION_QOS);
        const bool is_new = !mqtt_subscription_find(c, t->filter);
        batch->new_count += is_new;
        batch->new_bytes += is_new ? t->filter.len : 0;
    }
    *(batch->last ? &batch->last->next : &batch->first) = m;
    batch->last = m;
    batch->count++;
    batch->way = change->way == MQTT_BY_SHARED_QUEUE ? batch->way : change->way;
    mqtt_request_charge(c);
}

void mqtt_batch_deinit(struct mqtt_filter_batch *batch)
{
    assert(batch->unanswered == 0);
    for (struct batch_member *m = batch->first, *next; m; m = next) {
        next = m->next;
        free(m);
    }
    *batch = (struct mqtt_filter_batch){0};
}

// ---- outcomes ----

static void refuse(struct batch_member *m, uint8_t reason)
{
    mqtt_request_refuse(m->client, m->reason_at, reason);
    m->stage = IS_DONE;
}

static void fail_binding(struct batch_member *m, uint8_t reason)
{
    struct mqtt_subscription *sub = mqtt_subscription_find(m->client, m->change.terms.filter);
    if (m->change.kind == MQTT_CHANGE_MOVE && !mqtt_is_closed(m->client)) {
        sub->terms = m->change.former;
        sub->terms.flags |= MQTT_HAS_MOVED;  // The command may take effect all the same.
    }
    refuse(m, reason);
}

// RC_STALE means that a write of the session came between, so the request is made again. A binding that stays
// only brings messages that are dropped, so a failure to remove it does not fail the filter.
static void on_answer(struct topology_call *call, const struct broker_result *r)
{
    struct batch_member *m = container_of(call, struct batch_member, call);
    struct mqtt_client *c = m->client;
    if (r->rc == RC_OK) {
        m->stage = m->stage == NEEDS_BINDING ? NEEDS_GRANT : m->stage;
    } else if (r->rc != RC_STALE) {
        mqtt_log_failure(c, r);
        if (m->stage == NEEDS_BINDING) {
            fail_binding(m, r->code == REPLY_ACCESS_REFUSED ? MQTT_NOT_AUTHORIZED : MQTT_FAILED);
        }
        m->stage = IS_DONE;
    }
    if (--batch_of(c)->unanswered == 0) {
        mqtt_resume(c, RC_OK);
    }
}

// ---- the stages, from the last to the first ----

static void finish(struct mqtt_client *c)
{
    mqtt_step_fn *step = batch_of(c)->then;
    mqtt_batch_deinit(batch_of(c));
    mqtt_request_charge(c);
    c->request->is_getting_queue = false;
    mqtt_backlogs_close_then(c, step);
}

// A filter can have several stale bindings, of which each pass removes one.
static void unbind(struct mqtt_client *c)
{
    struct mqtt_filter_batch *batch = batch_of(c);
    for (struct batch_member *m = batch->first; m; m = m->next) {
        if (m->change.left) {
            mqtt_source_end(m->change.left, QUEUE_END_CANCELLED, true);
            m->change.left = NULL;
            c->request->is_saved = false;
        }
        if (m->stage == NEEDS_UNBINDING && mqtt_start_unbinding(c, &m->change.terms, &m->call, on_answer)) {
            batch->unanswered++;
        } else {
            m->stage = IS_DONE;
        }
    }
    if (batch->unanswered > 0) {
        mqtt_wait(c, unbind);
    } else {
        finish(c);
    }
}

static void save_and_unbind(struct mqtt_client *c)
{
    for (const struct batch_member *m = batch_of(c)->first; m; m = m->next) {
        if (m->change.left || (m->stage == NEEDS_UNBINDING && mqtt_has_stale_binding(c, &m->change.terms))) {
            c->request->is_saved = c->request->open_ways == 0;  // A backlog still has to get its end.
            mqtt_session_save_then(c, unbind);
            return;
        }
    }
    finish(c);
}

static void grant(struct mqtt_client *c, struct batch_member *m)
{
    const struct mqtt_terms *t = &m->change.terms;
    const bool is_direct = m->change.kind == MQTT_CHANGE_DIRECT;
    if (!is_direct && !mqtt_consume_own_queue(c, t)) {
        refuse(m, MQTT_FAILED);
        return;
    }
    struct mqtt_subscription *known = mqtt_subscription_find(c, t->filter);
    struct mqtt_subscription *sub = known ? known : mqtt_subscription_add(c, t);
    if (!is_direct) {
        mqtt_direct_remove(sub);
    } else if (!known) {
        mqtt_direct_add(sub);
    }
    sub->terms = (struct mqtt_terms){sub->terms.filter, t->id, t->options, t->flags};
    if (!(t->options & MQTT_OPTION_RETAINED_NEVER) &&
        (!known || !(t->options & MQTT_OPTION_RETAINED_IF_NEW))) {
        mqtt_retained_grant(sub, !known, m->change.waiting_ways);
    }
    m->stage = NEEDS_UNBINDING;
}

// The user may have lost a permission while the batch has waited.
static void grant_all(struct mqtt_client *c)
{
    struct mqtt_filter_batch *batch = batch_of(c);
    for (struct batch_member *m; (m = batch->granting); batch->granting = m->next) {
        if (m->stage != NEEDS_GRANT) {
            continue;
        }
        if (mqtt_subscription_is_allowed(c, &m->change.terms, m->change.kind == MQTT_CHANGE_DIRECT)) {
            grant(c, m);
        } else if (mqtt_must_wait(c, grant_all)) {
            return;
        } else {
            refuse(m, MQTT_NOT_AUTHORIZED);
        }
    }
    save_and_unbind(c);
}

static void bind_all(struct mqtt_client *c)
{
    struct mqtt_filter_batch *batch = batch_of(c);
    for (struct batch_member *m = batch->first; m; m = m->next) {
        if (m->stage != NEEDS_BINDING) {
            continue;
        }
        if (mqtt_start_binding(c, &m->change.terms, m->change.kind == MQTT_CHANGE_MOVE, &m->call,
                               on_answer)) {
            batch->unanswered++;
        } else {
            fail_binding(m, MQTT_FAILED);
        }
    }
    if (batch->unanswered > 0) {
        mqtt_wait(c, bind_all);
    } else if (c->request->is_getting_queue) {
        // Such a subscription stays direct until the messages have come that were routed without its binding.
        mqtt_backlogs_close_then(c, grant_all);
    } else {
        grant_all(c);
    }
}

void mqtt_batch_apply(struct mqtt_client *c, mqtt_step_fn *step)
{
    struct mqtt_filter_batch *batch = batch_of(c);
    assert(batch->count > 0);
    c->request->is_saved = false;
    batch->then = step;
    batch->granting = batch->first;
    if (c->request->open_ways != 0 && c->request->packet.type == MQTT_SUBSCRIBE) {
        mqtt_session_save_then(c, bind_all);
    } else {
        bind_all(c);
    }
}
