// SPDX-License-Identifier: Apache-2.0
// Deliveries at QoS 1 and 2, from their packet id to their last acknowledgement.
//
// A stored session keeps each packet id with a fingerprint of its message. At QoS 2 that makes the delivery
// exactly once, whenever the node fails:
//
//   1. The packet id is stored, and then PUBLISH is sent. A redelivery gets the same id, which the client
//   knows.
//   2. PUBREC is stored, and then the queue gets its acknowledgement. A redelivery is now dropped.
//   3. The queue has applied the acknowledgement, and then PUBREL is sent. The id can be forgotten at
//   PUBCOMP.
//
// A flight that a connection has inherited from an earlier one has no source, so step 3 cannot be proven for
// it. Its fingerprint is therefore kept after PUBCOMP.
//
// At QoS 1 the id follows from the message's position in its queue, so nothing waits for a write, and the
// next connection finds it again. A message that has no position, or whose id is in use, takes step 1. One of
// a shared subscription never does, since it leaves the session with the connection (MQTT 5.0 §4.8.2).
#include "node/base/moves.h"
#include "node/protocol/mqtt/outbox/outbox.h"
#include "node/spill/spill.h"

// The inherited flights whose messages may never come again. A record can have a full window of each kind, so
// each has a bound of its own: INHERITED_SPARE beyond the largest window. The oldest go first.
enum stale_kind { NOT_STALE, UNANSWERED_QOS_1, UNANSWERED_QOS_2, COMPLETE_OWN, COMPLETE_SHARED };
enum { INHERITED_SPARE = 256 };

// A lasting session counts its other ids below these two ranges. Each is as long as its first id says.
enum { FIRST_SHARED_ID = 1 << 14, FIRST_QUEUED_ID = 1 << 15 };

// Those that are stored have the values of mqtt_record.h.
enum state {
    SENT,      // Or in mqtt_client.flights.unsent.
    RECEIVED,  // PUBREC has come, or a PUBACK that has to be stored.
    SETTLED,   // The queue has its acknowledgement.
    SYNCING,   // The source is waiting for the proof of that.
    RELEASED,  // PUBREL is sent.
    COMPLETE,  // Only the fingerprint is left.
};
static_assert((int)SENT == MQTT_FLIGHT_SENT && (int)RECEIVED == MQTT_FLIGHT_RECEIVED &&
                  (int)COMPLETE == MQTT_FLIGHT_COMPLETE,
              "the stored states");

// A flight goes back to RECEIVED if its source ends before the proof.
static const uint32_t MOVES[] = {
    [SENT] = MOVE_TO(RECEIVED) | MOVE_TO(COMPLETE),
    [RECEIVED] = MOVE_TO(SETTLED),
    [SETTLED] = MOVE_TO(SYNCING) | MOVE_TO(RELEASED) | MOVE_TO(RECEIVED),
    [SYNCING] = MOVE_TO(RELEASED) | MOVE_TO(RECEIVED),
    [RELEASED] = MOVE_TO(COMPLETE),
    [COMPLETE] = 0,
};

struct mqtt_flight {
    struct list link;
    struct list age_link;  // mqtt_client.flights.by_age
    struct mqtt_origin origin;
    uint64_t change;        // The next step waits until this change of the session is stored.
    struct buf packet;      // While it is unsent.
    struct spill *payload;  // If that is large, the packet lacks it. Otherwise NULL.
    // Packets at QoS 0 that came after it from its queue or scan, while it is unsent. The spill has the first
    // ones.
    struct spill *later_spill;
    struct buf later;
    uint16_t id;
    uint8_t qos, state;
    bool is_inherited;
    bool is_stored;   // It takes step 1.
    bool is_refused;  // It waits for refusal.c.
    bool is_counted;  // It has a place in the window.
};

static void move(struct mqtt_flight *f, enum state next)
{
    assert(move_is_allowed(MOVES, f->state, next));
    assert(f->packet.len == 0);
    assert(next != SYNCING || f->origin.source);
    assert((f->id == 0) == (next == COMPLETE));
    f->state = (uint8_t)next;
}

static void give_up_id(struct mqtt_client *c, struct mqtt_flight *f)
{
    if (f->id != 0) {
        map_remove(&c->flights.by_id, f->id);
    }
    mqtt_window_release(&c->window, f->is_counted);
    f->is_counted = false;
    f->id = 0;
}

void mqtt_charge_withheld(struct mqtt_client *c)
{
    const uint64_t early_bytes = c->outbox ? c->outbox->early_bytes : 0;
    connection_keep_withheld(&c->conn,
                             c->flights.unsent_bytes + mqtt_refusals_bytes(&c->refusals) + early_bytes);
}

void mqtt_flights_add_unsent(struct mqtt_client *c, uint64_t bytes)
{
    c->flights.unsent_bytes += bytes;
    mqtt_charge_withheld(c);
}

void mqtt_flights_remove_unsent(struct mqtt_client *c, uint64_t bytes)
{
    c->flights.unsent_bytes -= bytes;
    mqtt_charge_withheld(c);
}

static void keep_packet(struct mqtt_client *c, struct mqtt_flight *f, const struct mqtt_publish *p)
{
    f->payload = connection_withhold(&c->conn, span_of(NULL, 0), p->payload);
    if (f->payload) {
        mqtt_put_publish_head(&f->packet, c->version, p);
    } else {
        mqtt_put_publish(&f->packet, c->version, p);
    }
    c->flights.unsent_bytes += f->packet.len + spill_length(f->payload);
    mqtt_charge_withheld(c);
}

static void drop_packet(struct mqtt_client *c, struct mqtt_flight *f)
{
    if (f->packet.len == 0) {
        return;
    }
    c->flights.unsent_bytes -=
        f->packet.len + spill_length(f->payload) + spill_length(f->later_spill) + f->later.len;
    connection_release_withheld(&c->conn, &f->payload);
    connection_release_withheld(&c->conn, &f->later_spill);
    buf_deinit(&f->later);
    f->later = (struct buf){0};
    mqtt_charge_withheld(c);
    buf_deinit(&f->packet);
    f->packet = (struct buf){0};
}

static void flight_free(struct mqtt_client *c, struct mqtt_flight *f)
{
    give_up_id(c, f);
    drop_packet(c, f);
    c->flights.inherited_count -= f->is_inherited;
    list_remove(&f->link);
    list_remove(&f->age_link);
    free(f);
}

void mqtt_settle(const struct mqtt_origin *origin, enum queue_settle how)
{
    if (origin->source) {
        origin->source->unsettled--;
        subscription_settle(&origin->source->consumer, origin->number, origin->number, how);
    } else if (origin->owed_to) {
        if (how == QUEUE_DISCARD) {
            mqtt_refusal_begin(origin->owed_to, origin->fingerprint, 0);
        } else {
            mqtt_refusal_cancel(origin->owed_to, origin->fingerprint);
        }
        mqtt_resend_settle(origin->owed_to, origin->fingerprint);
        mqtt_handover_settle(origin->owed_to, origin->fingerprint);
    }
}

// ---- sending ----

uint16_t mqtt_queued_id(const struct mqtt_source *source, uint64_t position)
{
    if (position == 0 || !source->client->is_lasting) {
        return 0;
    }
    if (source->way == MQTT_BY_SHARED_QUEUE) {
        position += hash_bytes(source->consumer.queue_name);
        return (uint16_t)(FIRST_SHARED_ID + position % FIRST_SHARED_ID);
    }
    return (uint16_t)(FIRST_QUEUED_ID + position % FIRST_QUEUED_ID);
}

// A stale flight may be that of an equal message which has been acknowledged since.
static bool is_of_equal_message(const struct mqtt_client *c, const struct mqtt_flight *f,
                                const struct mqtt_origin *origin)
{
    return c->flights.are_stale && !origin->is_unique && origin->id != 0 && f->id >= FIRST_SHARED_ID &&
           f->id != origin->id;
}

// A message that has come back from a backup is not marked as redelivered.
static struct mqtt_flight *find_inherited(struct mqtt_client *c, const struct mqtt_origin *origin)
{
    if (c->flights.inherited_count == 0 || !(origin->is_redelivered || origin->is_unique) ||
        !map_get(&c->flights.inherited, origin->fingerprint)) {
        return NULL;
    }
    list_each(item, &c->flights.sent)
    {
        struct mqtt_flight *f = list_entry(item, struct mqtt_flight, link);
        if (f->is_inherited && f->origin.fingerprint == origin->fingerprint &&
            !is_of_equal_message(c, f, origin)) {
            return f;
        }
    }
    return NULL;
}

uint8_t mqtt_flight_inherited_qos(struct mqtt_client *c, const struct mqtt_origin *origin, bool *is_received)
{
    const struct mqtt_flight *f = find_inherited(c, origin);
    *is_received = f && f->state != SENT;
    return f ? f->qos : 0;
}

static bool may_send(const struct mqtt_client *c, const struct mqtt_flight *f)
{
    return !mqtt_window_is_full(&c->window) && mqtt_session_is_saved(&c->session_state, f->change);
}

static void note_sent(struct mqtt_client *c, struct mqtt_flight *f)
{
    f->is_counted = true;
    mqtt_window_note_sent(c);
    list_add_tail(&c->flights.sent, &f->link);
    mqtt_delivered(c);
}

static uint16_t next_free_id(struct mqtt_client *c)
{
    const bool spares_ranges = c->is_lasting && map_count(&c->flights.by_id) < FIRST_SHARED_ID / 2;
    const uint16_t id_max = spares_ranges ? FIRST_SHARED_ID - 1 : UINT16_MAX;
    do {
        c->flights.last_id = c->flights.last_id < id_max ? (uint16_t)(c->flights.last_id + 1) : 1;
    } while (map_get(&c->flights.by_id, c->flights.last_id));
    return c->flights.last_id;
}

// For a message at QoS 1. `holder` is the flight that has its id, or NULL.
static bool needs_stored_id(const struct mqtt_client *c, const struct mqtt_origin *origin,
                            const struct mqtt_flight *holder)
{
    if (origin->source && origin->source->way == MQTT_BY_SHARED_QUEUE) {
        return false;
    }
    if (origin->id == 0) {
        return c->is_lasting;
    }
    // What an election repeats needs no write, since the client knows it by the first id too.
    return holder && !(origin->is_redelivered && holder->origin.fingerprint == origin->fingerprint);
}

static struct mqtt_flight *flight_create(struct mqtt_client *c, uint8_t qos, const struct mqtt_origin *origin)
{
    const uint16_t id = qos == 1 ? origin->id : 0;
    struct mqtt_flight *holder = id != 0 ? map_get(&c->flights.by_id, id) : NULL;
    if (holder && holder->is_inherited && holder->qos == 1 && c->flights.are_stale &&
        origin->is_redelivered) {
        flight_free(c, holder);  // Its message would have come first, so it has been acknowledged.
        holder = NULL;
    }
    struct mqtt_flight *f = mem_zalloc(sizeof(*f));
    f->id = id != 0 && !holder ? id : next_free_id(c);
    map_put(&c->flights.by_id, f->id, f);
    list_add_tail(&c->flights.by_age, &f->age_link);
    f->qos = qos;
    f->is_stored = qos == 2 || needs_stored_id(c, origin, holder);
    f->change = f->is_stored ? mqtt_session_changed(c) : 0;
    return f;
}

void mqtt_flight_start(struct mqtt_client *c, struct mqtt_publish *p, const struct mqtt_origin *origin)
{
    struct mqtt_flight *f = find_inherited(c, origin);
    assert(!f || f->state == SENT);
    if (!f && map_count(&c->flights.by_id) == UINT16_MAX) {
        mqtt_close(c, MQTT_QUOTA_EXCEEDED, "all packet ids are in use");
        return;
    }
    const bool is_redelivered = origin->is_redelivered || f;
    if (f) {
        list_remove(&f->link);
        f->is_inherited = false;
        c->flights.inherited_count--;
    } else {
        f = flight_create(c, p->qos, origin);
    }
    f->origin = *origin;
    f->origin.is_redelivered = is_redelivered;
    p->id = f->id;
    p->qos = f->qos;
    p->is_duplicate = is_redelivered;
    if (list_is_empty(&c->flights.unsent) && may_send(c, f)) {
        mqtt_send_publish(c, p);
        note_sent(c, f);
    } else {
        keep_packet(c, f, p);
        list_add_tail(&c->flights.unsent, &f->link);
    }
}

// ---- acknowledgements ----

static void send_pubrel(struct mqtt_client *c, uint16_t id, enum mqtt_reason reason)
{
    mqtt_put_ack(&c->conn.out, c->version, MQTT_PUBREL, id, reason);
    mqtt_replied(c);
}

static void release(struct mqtt_client *c, struct mqtt_flight *f)
{
    move(f, RELEASED);
    mqtt_window_take(&c->window, !f->is_counted);
    f->is_counted = true;
    send_pubrel(c, f->id, MQTT_SUCCESS);
}

static void release_synced(struct mqtt_source *source)
{
    struct mqtt_client *c = source->client;
    list_each(item, &c->flights.sent)
    {
        struct mqtt_flight *f = list_entry(item, struct mqtt_flight, link);
        if (f->state == SYNCING && f->origin.source == source) {
            release(c, f);
        }
    }
}

// The wait also ends if the queue's session does, which proves nothing. The client is then closed before its
// next turn, so PUBREL waits for that turn.
static void on_synced(struct queue_wait *w)
{
    struct mqtt_source *source = container_of(w, struct mqtt_source, wait);
    mqtt_source_move(source, MQTT_SOURCE_SYNCED);
    source->client->flights.has_releases = true;
    mqtt_schedule(source->client);
}

static void start_sync(struct mqtt_source *source)
{
    list_each(item, &source->client->flights.sent)
    {
        struct mqtt_flight *f = list_entry(item, struct mqtt_flight, link);
        if (f->state == SETTLED && f->origin.source == source) {
            move(f, SYNCING);
        }
    }
    source->wait.done = on_synced;
    mqtt_source_move(source, MQTT_SOURCE_SYNCING);
    if (!queue_session_sync(source->consumer.queue, &source->wait)) {
        on_synced(&source->wait);
    }
}

static void advance_releases(struct mqtt_client *c)
{
    c->flights.has_releases = false;
    list_each(item, &c->flights.sent)
    {
        struct mqtt_flight *f = list_entry(item, struct mqtt_flight, link);
        if (f->state == RECEIVED && !mqtt_session_is_saved(&c->session_state, f->change)) {
            c->flights.has_releases = true;
        } else if (f->state == RECEIVED && f->qos == 1) {
            mqtt_settle(&f->origin, QUEUE_ACK);
            flight_free(c, f);
            mqtt_window_note_acknowledged(c);
        } else if (f->state == RECEIVED) {
            mqtt_settle(&f->origin, QUEUE_ACK);
            move(f, SETTLED);
            if (!c->is_lasting || !f->origin.source) {
                release(c, f);
            }
        }
    }
    list_each(item, &c->flights.sent)
    {
        const struct mqtt_flight *f = list_entry(item, struct mqtt_flight, link);
        struct mqtt_source *source = f->origin.source;
        if (source && source->state == MQTT_SOURCE_SYNCED) {
            mqtt_source_move(source, MQTT_SOURCE_RUNNING);
            release_synced(source);
        }
        if (f->state == SETTLED && source && source->state == MQTT_SOURCE_RUNNING &&
            !source->consumer.is_queue_gone) {
            start_sync(source);
        }
    }
}

// If the record kept its id beyond the queue's acknowledgement, an equal message could be resent with that.
static bool must_store_puback(const struct mqtt_flight *f)
{
    return f->qos == 1 && f->is_stored && !f->origin.is_unique && f->origin.source;
}

// An earlier connection may have ended before the queue had applied its acknowledgement.
static bool may_be_in_queue(const struct mqtt_client *c, const struct mqtt_flight *f)
{
    const uint64_t fingerprint = f->origin.fingerprint;
    return f->is_inherited || f->origin.is_unsettled ||
           (mqtt_is_handed_over(fingerprint) && map_get(&c->flights.inherited, fingerprint));
}

static enum stale_kind stale_kind_of(const struct mqtt_flight *f)
{
    if (f->is_inherited && f->state == SENT) {
        return f->qos == 1 ? UNANSWERED_QOS_1 : UNANSWERED_QOS_2;
    }
    if (f->state == COMPLETE) {
        return mqtt_is_handed_over(f->origin.fingerprint) ? COMPLETE_SHARED : COMPLETE_OWN;
    }
    return NOT_STALE;
}

static void drop_oldest(struct mqtt_client *c, enum stale_kind kind)
{
    const uint32_t count_max = c->service->settings.window_max + INHERITED_SPARE;
    if (c->flights.inherited_count <= count_max) {
        return;
    }
    uint32_t count = 0;
    list_each(item, &c->flights.sent)
    {
        count += stale_kind_of(list_entry(item, struct mqtt_flight, link)) == kind;
    }
    list_each(item, &c->flights.sent)
    {
        struct mqtt_flight *f = list_entry(item, struct mqtt_flight, link);
        if (count > count_max && stale_kind_of(f) == kind) {
            flight_free(c, f);
            count--;
        }
    }
}

void mqtt_flights_end_resends(struct mqtt_client *c)
{
    drop_oldest(c, UNANSWERED_QOS_1);
    drop_oldest(c, UNANSWERED_QOS_2);
}

// This may free the flight.
static void keep_fingerprint(struct mqtt_client *c, struct mqtt_flight *f)
{
    c->flights.inherited_count += !f->is_inherited;
    f->is_inherited = true;
    give_up_id(c, f);
    move(f, COMPLETE);
    if (f->origin.is_unsettled) {
        drop_oldest(c, COMPLETE_SHARED);
    }
}

static void end_refused(struct mqtt_client *c, struct mqtt_flight *f)
{
    mqtt_settle(&f->origin, QUEUE_DISCARD);
    if (f->origin.owed_to && may_be_in_queue(c, f)) {
        keep_fingerprint(c, f);
    } else {
        flight_free(c, f);
        mqtt_window_note_acknowledged(c);
    }
}

void mqtt_flight_end_refused(struct mqtt_client *c, uint16_t id)
{
    struct mqtt_flight *f = map_get(&c->flights.by_id, id);
    assert(f && f->is_refused);
    end_refused(c, f);
}

void mqtt_handle_ack(struct mqtt_client *c, const struct mqtt_packet *p)
{
    struct mqtt_flight *f = map_get(&c->flights.by_id, p->id);
    f = f && f->packet.len == 0 && f->qos == (p->type == MQTT_PUBACK ? 1 : 2) ? f : NULL;
    const bool is_refusal = p->reason >= MQTT_FAILED;
    if (p->type == MQTT_PUBREC && !is_refusal && (!f || f->state == RELEASED)) {
        send_pubrel(c, p->id, f ? MQTT_SUCCESS : MQTT_ID_NOT_FOUND);
    } else if (!f || f->is_refused || f->state != (p->type == MQTT_PUBCOMP ? RELEASED : SENT)) {
        return;
    } else if (!is_refusal && (p->type == MQTT_PUBREC || must_store_puback(f))) {
        move(f, RECEIVED);
        if (f->origin.owed_to) {  // The same write removes the session's copy.
            mqtt_settle(&f->origin, QUEUE_ACK);
            f->origin.owed_to = NULL;
        }
        f->change = mqtt_session_changed(c);
        c->flights.has_releases = true;
    } else if (p->type == MQTT_PUBCOMP && may_be_in_queue(c, f)) {
        keep_fingerprint(c, f);
    } else if (is_refusal && p->type != MQTT_PUBCOMP) {
        f->is_refused = f->origin.owed_to && mqtt_refusal_begin(c, f->origin.fingerprint, f->id);
        if (!f->is_refused) {
            end_refused(c, f);
        }
    } else {
        if (p->type != MQTT_PUBCOMP) {
            mqtt_settle(&f->origin, QUEUE_ACK);
        }
        flight_free(c, f);
        mqtt_window_note_acknowledged(c);
    }
}

// One spill is enough, because deliveries pause at that size while memory is short.
static void spill_later(struct mqtt_client *c, struct mqtt_flight *f)
{
    if (f->later_spill) {
        return;
    }
    f->later_spill = connection_withhold(&c->conn, buf_span(&f->later), span_of(NULL, 0));
    if (f->later_spill) {
        buf_deinit(&f->later);
    }
}

bool mqtt_flights_hold_back(struct mqtt_client *c, const struct mqtt_publish *p,
                            const struct mqtt_source *source)
{
    assert(p->qos == 0);
    const bool may_be_direct = !source && !c->is_lasting;
    for (struct list *item = c->flights.unsent.prev; !may_be_direct && item != &c->flights.unsent;
         item = item->prev) {
        struct mqtt_flight *f = list_entry(item, struct mqtt_flight, link);
        if (f->origin.source == source) {
            const size_t before = f->later.len;
            mqtt_put_publish(&f->later, c->version, p);
            c->flights.unsent_bytes += f->later.len - before;
            spill_later(c, f);
            mqtt_charge_withheld(c);
            return true;
        }
    }
    return false;
}

void mqtt_flights_turn(struct mqtt_client *c)
{
    if (c->flights.has_releases) {
        advance_releases(c);
    }
    list_each(item, &c->flights.unsent)
    {
        struct mqtt_flight *f = list_entry(item, struct mqtt_flight, link);
        if (!may_send(c, f)) {
            return;
        }
        buf_span_bytes(&c->conn.out, buf_span(&f->packet));
        connection_put_withheld(&c->conn, f->payload, 0, spill_length(f->payload));
        connection_put_withheld(&c->conn, f->later_spill, 0, spill_length(f->later_spill));
        buf_span_bytes(&c->conn.out, buf_span(&f->later));
        drop_packet(c, f);
        list_remove(&f->link);
        note_sent(c, f);
    }
}

// The queue will deliver these messages again, to this session or to another member of a shared subscription.
void mqtt_flights_forget_source(struct mqtt_client *c, const struct mqtt_source *source)
{
    list_each(item, &c->flights.unsent)
    {
        struct mqtt_flight *f = list_entry(item, struct mqtt_flight, link);
        if (f->origin.source == source && f->origin.is_redelivered && mqtt_is_closed(c)) {
            f->origin.source = NULL;  // The client may know its packet id from an earlier connection.
        } else if (f->origin.source == source) {
            mqtt_source_give_back(f->origin.source, f->origin.number);
            flight_free(c, f);
        }
    }
    list_each(item, &c->flights.sent)
    {
        struct mqtt_flight *f = list_entry(item, struct mqtt_flight, link);
        if (f->origin.source == source) {
            if (f->qos == 1 && f->state == RECEIVED) {
                mqtt_settle(&f->origin, QUEUE_ACK);
            }
            f->origin.source = NULL;
            if (f->state == SETTLED || f->state == SYNCING) {
                move(f, RECEIVED);
            }
            c->flights.has_releases = true;
        }
    }
}

void mqtt_flights_forget_retained(struct mqtt_client *c)
{
    list_each(item, &c->flights.unsent)
    {
        struct mqtt_flight *f = list_entry(item, struct mqtt_flight, link);
        if (f->origin.owed_to && !f->origin.is_redelivered) {
            flight_free(c, f);
        }
    }
}

// ---- the stored form ----

void mqtt_flights_put(const struct mqtt_client *c, struct buf *to)
{
    list_each(item, &c->flights.by_age)
    {
        const struct mqtt_flight *f = list_entry(item, struct mqtt_flight, age_link);
        if (f->qos == 1 && f->state == RECEIVED) {
            continue;
        }
        buf_u16(to, f->id);
        buf_u8(to, f->qos);
        buf_u8(to, f->state == SENT || f->state == COMPLETE ? f->state : RECEIVED);
        buf_u64(to, f->origin.fingerprint);
    }
}

void mqtt_flights_load(struct mqtt_client *c, struct span stored)
{
    for (struct reader r = reader_of(stored); reader_left(&r) > 0;) {
        struct mqtt_flight *f = mem_zalloc(sizeof(*f));
        f->id = reader_u16(&r);
        f->qos = reader_u8(&r);
        f->state = reader_u8(&r);
        f->origin.fingerprint = reader_u64(&r);
        f->is_inherited = true;
        f->is_stored = f->id < FIRST_SHARED_ID;
        c->flights.inherited_count++;
        map_put(&c->flights.inherited, f->origin.fingerprint, c);
        list_add_tail(&c->flights.sent, &f->link);
        list_add_tail(&c->flights.by_age, &f->age_link);
        if (f->id != 0) {
            map_put(&c->flights.by_id, f->id, f);
            c->flights.last_id = f->id < FIRST_SHARED_ID ? f->id : c->flights.last_id;
        }
    }
    drop_oldest(c, COMPLETE_OWN);
    drop_oldest(c, COMPLETE_SHARED);
    c->flights.has_releases = true;
}

void mqtt_flights_inherit_handover(struct mqtt_client *c, uint64_t fingerprint)
{
    map_put(&c->flights.inherited, fingerprint, c);
}

void mqtt_flights_mark_stale(struct mqtt_client *c)
{
    c->flights.are_stale = true;
}

void mqtt_flights_each(const struct mqtt_client *c, mqtt_flight_fn *each, void *ctx)
{
    list_each(item, &c->flights.by_age)
    {
        const struct mqtt_flight *f = list_entry(item, struct mqtt_flight, age_link);
        each(ctx, f->origin.fingerprint, f->state != SENT);
    }
}

// ---- the beginning and the end ----

void mqtt_flights_init(struct mqtt_client *c)
{
    list_init(&c->flights.unsent);
    list_init(&c->flights.sent);
    list_init(&c->flights.by_age);
    map_init_u64(&c->flights.by_id);
    map_init_u64(&c->flights.inherited);
}

void mqtt_flights_deinit(struct mqtt_client *c)
{
    list_splice(&c->flights.sent, &c->flights.unsent);
    list_each(item, &c->flights.sent)
    {
        flight_free(c, list_entry(item, struct mqtt_flight, link));
    }
    map_deinit(&c->flights.by_id);
    map_deinit(&c->flights.inherited);
}
