// SPDX-License-Identifier: Apache-2.0
// The deliveries that the client has not settled, and its dispositions.
//
// A connection may have very many of them. So a disposition with a wide range takes several turns, and the
// records of a link that has ended are freed in slices. They stay in its session's map until then, and are
// ignored there.
#include "node/base/cluster_time.h"
#include "node/base/mem.h"
#include "node/message/annotate.h"
#include "node/message/delivery_time.h"
#include "node/protocol/amqp10/client.h"
#include "node/queue/queue_modify.h"

enum { UNSETTLED_SLOTS_KEPT = 1024, SETTLE_STEPS = 8, MODIFICATION_STEPS = 64, SWEPT_PER_TURN = 8192 };

struct unsettled {
    struct list link;  // amqp10_link.unsettled
    struct amqp10_link *owner;
    uint64_t number;
    uint32_t id;
};

// What a disposition does to each of its deliveries.
struct outcome {
    enum queue_settle how;
    const struct queue_modification *modification;  // NULL unless it has annotations.
};

void amqp10_unsettled_add(struct amqp10_link *l, uint32_t id)
{
    struct amqp10_session *s = l->session;
    struct unsettled *u = mem_alloc(sizeof(*u));
    *u = (struct unsettled){.owner = l, .number = l->held_number, .id = id};
    list_add_tail(&l->unsettled, &u->link);
    map_put(&s->unsettled, id, u);
    l->unsettled_count++;
    s->client->unsettled_count++;
    budget_charge(s->client->service->shared->budget, BUDGET_OUTPUT, AMQP10_UNSETTLED_BYTES);
}

// After 2^32 deliveries, a later one may have taken over the id.
static void forget(struct amqp10_service *service, struct unsettled *u)
{
    struct map *all = &u->owner->session->unsettled;
    struct unsettled *same_id = map_remove(all, u->id);
    if (same_id && same_id != u) {
        map_put(all, u->id, same_id);
    }
    budget_release(service->shared->budget, BUDGET_OUTPUT, AMQP10_UNSETTLED_BYTES);
    list_remove(&u->link);
    free(u);
}

// A map keeps its largest size, which is no longer charged.
static void trim_unsettled(struct amqp10_session *s)
{
    if (s->unsettled.entries_cap <= UNSETTLED_SLOTS_KEPT ||
        map_count(&s->unsettled) > s->unsettled.entries_cap / 8) {
        return;
    }
    struct map smaller;
    map_init_u64(&smaller);
    struct unsettled *u;
    for (uint32_t pos = 0; (u = map_next(&s->unsettled, &pos, NULL, NULL));) {
        map_put(&smaller, u->id, u);
    }
    map_deinit(&s->unsettled);
    s->unsettled = smaller;
}

void amqp10_unsettled_abandon(struct amqp10_link *l)
{
    struct amqp10_client *c = l->session->client;
    c->unsettled_count -= l->unsettled_count;
    l->unsettled_count = 0;
    if (!list_is_empty(&l->unsettled)) {
        list_add_tail(&c->service->ended_links, &l->ended_link);
    }
}

void amqp10_unsettled_sweep(struct amqp10_service *s)
{
    for (uint32_t count = 0; count < SWEPT_PER_TURN && !list_is_empty(&s->ended_links); count++) {
        struct amqp10_link *l = list_entry(s->ended_links.next, struct amqp10_link, ended_link);
        struct list *item = list_pop(&l->unsettled);
        if (item) {
            forget(s, list_entry(item, struct unsettled, link));
            continue;
        }
        list_remove(&l->ended_link);
        trim_unsettled(l->session);
        if (l->state == AMQP10_LINK_RETIRED) {
            amqp10_link_free_retired(l);
        }
    }
}

static void send_outcome(struct amqp10_session *s, uint32_t first, uint32_t last, enum amqp10_code code,
                         bool is_settled)
{
    struct amqp10_writer w = amqp10_session_frame(s, AMQP10_DISPOSITION);
    amqp10_add_flag(&w, false);
    amqp10_add_number(&w, AMQP10_UINT, first);
    amqp10_add_number(&w, AMQP10_UINT, last);
    amqp10_add_flag(&w, is_settled);
    struct amqp10_writer outcome = amqp10_composite_begin(amqp10_field(&w), code);
    amqp10_composite_end(&outcome);
    amqp10_send(s->client, &w);
}

void amqp10_unsettled_release(struct amqp10_link *l)
{
    uint32_t first = 0, count = 0;
    uint64_t first_number = 0, numbers = 0;
    list_each(item, &l->unsettled)
    {
        const struct unsettled *u = list_entry(item, struct unsettled, link);
        if (numbers > 0 && u->number != first_number + numbers) {
            subscription_settle(&l->subscription, first_number, first_number + numbers - 1, QUEUE_RELEASE);
            numbers = 0;
        }
        first_number = numbers++ == 0 ? u->number : first_number;
        if (count > 0 && u->id != first + count) {
            send_outcome(l->session, first, first + count - 1, AMQP10_RELEASED, false);
            count = 0;
        }
        first = count++ == 0 ? u->id : first;
    }
    if (count > 0) {
        subscription_settle(&l->subscription, first_number, first_number + numbers - 1, QUEUE_RELEASE);
        send_outcome(l->session, first, first + count - 1, AMQP10_RELEASED, false);
    }
}

// ---- dispositions ----

// Without an outcome, the source's default one applies.
static enum queue_settle settle_of(const struct amqp10_composite *state)
{
    const bool is_modified = state->code == AMQP10_MODIFIED;
    const bool has_failed = is_modified && amqp10_uint(state, MODIFIED_FAILED);
    if (is_modified && amqp10_uint(state, MODIFIED_UNDELIVERABLE)) {
        return has_failed ? QUEUE_REJECT : QUEUE_DISCARD;
    }
    return state->code == AMQP10_ACCEPTED   ? QUEUE_ACK
           : state->code == AMQP10_REJECTED ? QUEUE_REJECT
           : has_failed                     ? QUEUE_RETURN
                                            : QUEUE_RELEASE;
}

static void settle(struct unsettled *u, const struct outcome *outcome)
{
    struct amqp10_link *l = u->owner;
    struct amqp10_client *c = l->session->client;
    c->steps += outcome->modification ? MODIFICATION_STEPS : SETTLE_STEPS;
    if (outcome->modification) {
        subscription_modify(&l->subscription, u->number, outcome->how, outcome->modification);
    } else {
        subscription_settle(&l->subscription, u->number, u->number, outcome->how);
    }
    if (l->state == AMQP10_LINK_TIMED_OUT) {
        amqp10_link_due(l);
    }
    l->unsettled_count--;
    c->unsettled_count--;
    forget(c->service, u);
}

static bool is_meant(const struct amqp10_session *s, const struct amqp10_range *range, uint32_t id)
{
    const bool is_later = id - range->limit < s->next_delivery - range->limit;
    return id - range->first <= range->last - range->first && !is_later;
}

static bool settle_each_id(struct amqp10_session *s, struct amqp10_range *range,
                           const struct outcome *outcome)
{
    for (; s->client->steps++ <= AMQP10_STEPS_MAX; range->first++) {
        struct unsettled *u = map_get(&s->unsettled, range->first);
        if (u && is_meant(s, range, u->id) && !amqp10_is_detached(u->owner)) {
            settle(u, outcome);
        }
        if (range->first == range->last) {
            return true;
        }
    }
    return false;
}

// Each turn starts from the beginning, because the map may have changed. What was settled is gone from it.
static bool settle_from_map(struct amqp10_session *s, const struct amqp10_range *range,
                            const struct outcome *outcome)
{
    struct unsettled *u;
    uint64_t id;
    for (uint32_t pos = 0; (u = map_next(&s->unsettled, &pos, &id, NULL));) {
        if (is_meant(s, range, (uint32_t)id) && !amqp10_is_detached(u->owner)) {
            if (s->client->steps > AMQP10_STEPS_MAX) {
                return false;
            }
            settle(u, outcome);
        }
    }
    s->client->steps += s->unsettled.entries_len;
    return true;
}

// The range may be far larger than the number of deliveries. Returns false if it must go on in the next turn.
static bool settle_range(struct amqp10_session *s, uint32_t first, uint32_t last,
                         const struct outcome *outcome)
{
    struct amqp10_range *range = &s->client->range;
    if (!range->is_under_way) {
        *range = (struct amqp10_range){
            .is_under_way = true, .first = first, .last = last, .limit = s->next_delivery};
    }
    const bool is_narrow = range->last - range->first < map_count(&s->unsettled);
    return is_narrow ? settle_each_id(s, range, outcome) : settle_from_map(s, range, outcome);
}

// Returns why the annotations of `modified` are refused, or NULL.
static const char *read_modification(const struct amqp10_client *c, const struct amqp10_value *map,
                                     struct buf *entries, struct queue_modification *out)
{
    static const char LIMITS[] = "an outcome may have 64 different annotations of 16 KiB in all";
    struct amqp10_items items = amqp10_items_of(map);
    for (struct amqp10_value key, value; amqp10_next(&items, &key);) {
        const struct span encoded = amqp10_next_encoded(&items, &value);
        if (key.type != AMQP10_SYMBOL || !span_starts_with(key.bytes, "x-") || key.bytes.len > UINT8_MAX) {
            return "the key of an annotation must be a symbol that begins with x-, of at most 255 bytes";
        }
        if (encoded.len == 0 || encoded.len > ANNOTATE_BYTES_MAX) {
            return encoded.len == 0 ? "an annotation does not decode" : LIMITS;
        }
        buf_str8(entries, key.bytes);
        buf_str16(entries, encoded);
    }
    *out = (struct queue_modification){.annotations = buf_span(entries), .delay_ms = -1};
    const struct amqp10_value token = amqp10_find(map, MESSAGE_DEFERRAL_TOKEN);
    if (token.type != AMQP10_NULL &&
        (token.type != AMQP10_STRING || token.bytes.len > QUEUE_TOKEN_BYTES_MAX)) {
        return MESSAGE_DEFERRAL_TOKEN " must be a string of at most 256 bytes";
    }
    const struct amqp10_value time = amqp10_find(map, MESSAGE_DELIVERY_TIME);
    if (time.type == AMQP10_TIMESTAMP || time.type == AMQP10_LONG || time.type == AMQP10_ULONG) {
        const int64_t now_ms = cluster_time_ms(c->service->shared->clock);
        out->delay_ms = (int64_t)time.number > now_ms ? (int64_t)time.number - now_ms : 0;
    } else if (time.type != AMQP10_NULL) {
        return "x-opt-delivery-time must be a timestamp";
    }
    return items.r.is_bad                        ? "an annotation does not decode"
           : annotate_is_valid(out->annotations) ? NULL
                                                 : LIMITS;
}

// Returns false if it must go on in the next turn.
static bool apply_state(struct amqp10_session *s, uint32_t first, uint32_t last, bool is_settled,
                        const struct amqp10_composite *state)
{
    struct outcome outcome = {.how = settle_of(state)};
    struct queue_modification modification;
    struct buf entries = {0};
    const char *fault = NULL;
    if (state->fields[MODIFIED_ANNOTATIONS].count > 0) {
        fault = read_modification(s->client, &state->fields[MODIFIED_ANNOTATIONS], &entries, &modification);
        outcome.modification = &modification;
    }
    const bool is_done = fault || settle_range(s, first, last, &outcome);
    if (fault) {
        amqp10_session_fail(s, AMQP10_INVALID_FIELD, fault);
    } else if (is_done && !is_settled) {
        send_outcome(s, first, last, state->code, true);
    }
    buf_deinit(&entries);
    return is_done;
}

bool amqp10_on_disposition(struct amqp10_session *s, const struct amqp10_composite *d)
{
    if (!amqp10_uint(d, DISPOSITION_IS_RECEIVER)) {
        return true;  // We settle what we receive with its outcome, so the sender has nothing to add.
    }
    const uint32_t first = amqp10_uint(d, DISPOSITION_FIRST);
    const uint32_t last = amqp10_has(d, DISPOSITION_LAST) ? amqp10_uint(d, DISPOSITION_LAST) : first;
    const bool is_settled = amqp10_uint(d, DISPOSITION_SETTLED);
    const bool had_too_many = s->client->range.is_under_way || amqp10_has_too_many_unsettled(s->client);
    struct amqp10_composite state;
    if (amqp10_composite_read(d->encoded[DISPOSITION_STATE], &state) != RC_OK || last - first > INT32_MAX ||
        (state.code != AMQP10_NOTHING && (state.code < AMQP10_RECEIVED || state.code > AMQP10_MODIFIED))) {
        amqp10_session_fail(s, AMQP10_INVALID_FIELD, "the disposition has a wrong range or an unknown state");
    } else if (state.fields[MODIFIED_ANNOTATIONS].count > 0 && !amqp10_may_modify(s->client)) {
        return false;
    } else if ((is_settled || state.code >= AMQP10_ACCEPTED) &&
               !apply_state(s, first, last, is_settled, &state)) {
        connection_wake(&s->client->conn);
        return false;
    }
    trim_unsettled(s);
    if (had_too_many && !amqp10_has_too_many_unsettled(s->client)) {
        amqp10_wake_stalled(s->client);
    }
    return true;
}
