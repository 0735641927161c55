// SPDX-License-Identifier: Apache-2.0
// A lasting session stores a copy of the message, the queue applies its acknowledgement, and only then is the
// message sent. Any other session needs no copy.
//
// A member that leaves between the first two steps keeps its copy, and the queue delivers the message again.
// The next member drops it if any record has it. After its fence (member_fence.h), no other can still store
// it.
#include "node/base/moves.h"
#include "node/protocol/mqtt/outbox/outbox.h"

enum { STORED_BYTES_MAX = 64 << 10 };  // No further one begins while the record has so much of messages.

enum state {
    WAITING,  // For room in the window and in the record.
    PINNING,  // The session is being stored with the head of a large one (retained_pins.c).
    COPYING,  // Its parts are being written.
    SAVING,   // The session is being stored with it.
    SETTLED,  // The queue has been sent its acknowledgement.
    SYNCING,  // `wait` is for the proof of that.
    TAKEN,    // It is sent when the earlier ones are.
    SENT,     // It has a flight.
};
static const uint32_t MOVES[] = {
    [WAITING] = MOVE_TO(PINNING) | MOVE_TO(SAVING),
    [PINNING] = MOVE_TO(COPYING),
    [COPYING] = MOVE_TO(SAVING),
    [SAVING] = MOVE_TO(SETTLED) | MOVE_TO(TAKEN),
    [SETTLED] = MOVE_TO(SYNCING),
    [SYNCING] = MOVE_TO(TAKEN),
    [TAKEN] = MOVE_TO(SENT),
    [SENT] = 0,
};

struct handover {
    struct list link;            // mqtt_client.handovers.all
    struct mqtt_client *client;  // NULL if it was given up while COPYING. The answer then frees it.
    struct mqtt_service *service;
    enum state state;
    struct mqtt_origin origin;  // Its source is NULL once that has ended.
    uint64_t fingerprint, filter_hash;
    uint64_t change;    // While it is PINNING, for mqtt_session_is_saved.
    bool is_offered;    // A write of the session has had it.
    bool is_in_record;  // Such a write has succeeded.
    struct buf record;  // As that of a retained message. It counts in mqtt_flights_unsent_bytes until SENT.
    struct buf stored;  // What the session keeps: the same, its head, or nothing.
    struct buf queue;   // The name of the shared queue.
    struct queue_wait wait;
};

static void move(struct handover *h, enum state next)
{
    assert(move_is_allowed(MOVES, h->state, next));
    assert(h->origin.source || next >= TAKEN);
    h->state = next;
}

static struct mqtt_retained_head head_of(const struct buf *record)
{
    struct mqtt_retained_head head;
    const bool is_read = mqtt_retained_head_read(buf_span(record), &head);
    assert(is_read);
    return head;
}

static void release_record(struct handover *h)
{
    mqtt_flights_remove_unsent(h->client, h->record.len);
}

static void destroy(struct handover *h)
{
    budget_release(h->service->shared->budget, BUDGET_OUTPUT, h->stored.len);
    buf_deinit(&h->record);
    buf_deinit(&h->stored);
    buf_deinit(&h->queue);
    free(h);
}

static void remove_from_client(struct handover *h)
{
    release_record(h);
    list_remove(&h->link);
    list_remove(&h->wait.link);
    h->client = NULL;
    if (h->state != COPYING) {
        destroy(h);
    }
}

static void drop(struct handover *h)
{
    if (h->state != WAITING) {
        mqtt_session_changed(h->client);
    }
    mqtt_schedule(h->client);  // The next one has room.
    remove_from_client(h);
}

// ---- the messages that all records have ----

static uint64_t fingerprint_of(const struct mqtt_origin *origin)
{
    return origin->fingerprint << 2;  // It is not 0, since that of the queue is odd.
}

static void count(struct map *counts, uint64_t fingerprint, int sign)
{
    if (!mqtt_is_handed_over(fingerprint)) {
        return;
    }
    const uintptr_t sum = (uintptr_t)map_get(counts, fingerprint) + (uintptr_t)sign;
    if (sum > 0) {
        map_put(counts, fingerprint, (void *)sum);  // NOLINT(performance-no-int-to-ptr)
    } else {
        map_remove(counts, fingerprint);
    }
}

static uint64_t next_flight(struct reader *flights)
{
    reader_u32(flights);  // The packet id, the QoS and the state.
    return reader_u64(flights);
}

void mqtt_handovers_count(struct map *counts, const struct mqtt_session_record *record, int sign)
{
    struct reader r = reader_of(record->outbox);
    for (struct mqtt_owed owed; mqtt_owed_next(&r, &owed);) {
        if (owed.record.len > 0) {
            count(counts, owed.fingerprint, sign);
        }
    }
    for (r = reader_of(record->flights); !r.is_bad && reader_left(&r) > 0;) {
        count(counts, next_flight(&r), sign);
    }
}

void mqtt_handovers_put_left(const struct mqtt_session_record *record, struct buf *to)
{
    for (struct reader r = reader_of(record->flights); !r.is_bad && reader_left(&r) > 0;) {
        const uint64_t fingerprint = next_flight(&r);
        if (mqtt_is_handed_over(fingerprint)) {
            buf_u64(to, fingerprint);
        }
    }
}

void mqtt_handovers_count_left(struct map *counts, struct span fingerprints, int sign)
{
    for (struct reader r = reader_of(fingerprints); !r.is_bad && reader_left(&r) > 0;) {
        count(counts, reader_u64(&r), sign);
    }
}

bool mqtt_handover_is_taken(const struct mqtt_origin *origin)
{
    const struct mqtt_client *c = origin->source->client;
    if (!origin->is_redelivered) {
        return false;
    }
    const struct mqtt_vhost_records *v = map_get_bytes(&c->service->store.vhosts, c->session.vhost_name);
    return v && map_get(&v->handed_over, fingerprint_of(origin));
}

// Only the record tells whether a write that has reported an error took place. One that is still on its way
// conflicts with the next.
static void note_stored(struct mqtt_client *c)
{
    bool has_offered = false;
    list_each(item, &c->handovers.all)
    {
        const struct handover *h = list_entry(item, struct handover, link);
        has_offered |= h->is_offered && !h->is_in_record;
    }
    struct mqtt_session_record record;
    if (!has_offered || mqtt_session_is_saving(&c->session_state) || !mqtt_session_own_record(c, &record)) {
        return;
    }
    struct map stored;
    map_init_u64(&stored);
    record.flights.len = 0;
    mqtt_handovers_count(&stored, &record, 1);
    list_each(item, &c->handovers.all)
    {
        struct handover *h = list_entry(item, struct handover, link);
        h->is_in_record |= h->is_offered && map_get(&stored, h->fingerprint);
    }
    map_deinit(&stored);
}

// ---- the steps ----

bool mqtt_handover_begin(const struct mqtt_origin *origin, const struct mqtt_message *m)
{
    struct mqtt_client *c = origin->source->client;
    const struct span vhost = c->session.vhost_name;
    const size_t bytes = m->properties.len + m->payload.len;
    bool is_received;
    if (mqtt_flight_inherited_qos(c, origin, &is_received) > 0 ||
        (c->is_lasting && mqtt_sessions_are_overfull(c->service, vhost, bytes))) {
        return false;
    }
    struct handover *h = mem_alloc(sizeof(*h));
    *h = (struct handover){.client = c,
                           .service = c->service,
                           .origin = *origin,
                           .fingerprint = fingerprint_of(origin),
                           .filter_hash = hash_bytes(buf_span(&origin->source->shared_filter))};
    list_init(&h->wait.link);
    list_add_tail(&c->handovers.all, &h->link);
    buf_span_bytes(&h->queue, origin->source->consumer.queue_name);
    mqtt_retained_put(&h->record, vhost, m);
    mqtt_flights_add_unsent(c, h->record.len);
    return true;
}

static void store(struct handover *h)
{
    const struct mqtt_client *c = h->client;
    const bool is_pinned = c->is_lasting && h->record.len > MQTT_OWED_BYTES_MAX;
    if (is_pinned) {
        const uint64_t name[] = {c->nonce, mqtt_session_last_change(&c->session_state)};
        const struct mqtt_key key = mqtt_key_for(c->session.vhost_name, span_of(name, sizeof(name)));
        const struct mqtt_message m = head_of(&h->record).message;
        mqtt_retained_head_put(&h->stored, buf_span(&h->record), &m, mqtt_key_span(&key));
    } else if (c->is_lasting) {
        buf_span_bytes(&h->stored, buf_span(&h->record));
    }
    budget_charge(h->service->shared->budget, BUDGET_OUTPUT, h->stored.len);
    move(h, is_pinned ? PINNING : SAVING);
    h->change = is_pinned ? mqtt_session_changed(h->client) : 0;
}

static void on_copied(void *ctx, const struct meta_result *result)
{
    struct handover *h = ctx;
    mqtt_retained_end_write(h->service, h->record.len);
    if (!h->client) {
        destroy(h);
        return;
    }
    move(h, SAVING);
    mqtt_schedule(h->client);
    if (result->rc != RC_OK) {  // The end of its source gives it back before that write.
        mqtt_close(h->client, MQTT_FAILED, "its session cannot be stored with a shared message");
    }
}

static void copy(struct handover *h)
{
    move(h, COPYING);
    h->service->retained.writing_bytes += h->record.len;
    mqtt_retained_restore_pinned(h->service, buf_span(&h->record), head_of(&h->stored).parts_key, on_copied,
                                 h);
}

static void advance_saving(struct handover *h)
{
    struct mqtt_client *c = h->client;
    if (h->is_in_record || !c->is_lasting) {
        mqtt_settle(&h->origin, QUEUE_ACK);
        move(h, SETTLED);
    } else if (!mqtt_fence_is_current(h->origin.source)) {
        mqtt_fence_renew(h->origin.source);
    } else if (!mqtt_session_is_saving(&c->session_state)) {
        mqtt_session_changed(c);
    }
}

static void store_and_settle(struct mqtt_client *c)
{
    uint32_t begun = 0;
    size_t bytes = c->outbox ? c->outbox->kept_bytes : 0;
    list_each(item, &c->handovers.all)
    {
        struct handover *h = list_entry(item, struct handover, link);
        const bool may_advance = mqtt_source_is_member(h->origin.source);
        const bool has_room = begun < mqtt_window_size(&c->window) && bytes < STORED_BYTES_MAX &&
                              mqtt_refusals_bytes(&c->refusals) < c->conn.window;
        if (h->state == WAITING && (!has_room || !may_advance)) {
            return;
        }
        if (h->state == WAITING) {
            store(h);
        }
        begun++;
        bytes += h->stored.len + (c->is_lasting ? h->queue.len : 0);
        if (!may_advance || !mqtt_session_is_saved(&c->session_state, h->change)) {
            continue;
        }
        if (h->state == PINNING && mqtt_retained_may_write(c)) {
            copy(h);
        } else if (h->state == SAVING) {
            advance_saving(h);
        }
    }
}

static void on_synced(struct queue_wait *w)
{
    struct handover *h = container_of(w, struct handover, wait);
    list_init(&w->link);
    move(h, TAKEN);
    mqtt_schedule(h->client);
    if (w->has_lost_settles) {
        mqtt_close(h->client, MQTT_FAILED,
                   "the queue of a shared subscription has not taken an acknowledgement");
    }
}

static void send_taken(struct handover *h)
{
    struct mqtt_client *c = h->client;
    const struct mqtt_source *source = h->origin.source;
    const bool is_unsettled = !source && c->is_lasting;
    c->handovers.has_unsettled |= is_unsettled;
    release_record(h);
    struct buf record = h->record;
    h->record = (struct buf){0};
    move(h, SENT);
    const struct mqtt_message m = head_of(&record).message;
    mqtt_refusal_prepare(c, h->fingerprint, buf_span(&h->queue), &m);
    mqtt_deliver_retained(
        c, source ? source->shared : NULL, &m,
        &(struct mqtt_origin){
            .owed_to = c, .fingerprint = h->fingerprint, .is_unsettled = is_unsettled, .is_unique = true});
    buf_deinit(&record);
}

// All are settled before the first wait, so that they share one command.
void mqtt_handovers_turn(struct mqtt_client *c)
{
    note_stored(c);
    store_and_settle(c);
    bool is_next = true;
    list_each(item, &c->handovers.all)
    {
        struct handover *h = list_entry(item, struct handover, link);
        if (h->state == SAVING && !h->origin.source && !mqtt_session_is_saving(&c->session_state)) {
            if (!h->is_in_record) {
                drop(h);
                continue;
            }
            move(h, TAKEN);
        }
        if (h->state == SETTLED) {
            move(h, SYNCING);
            h->wait.done = on_synced;
            if (!queue_session_sync(h->origin.source->consumer.queue, &h->wait)) {
                on_synced(&h->wait);
            }
        }
        is_next &= h->state >= TAKEN && c->state == MQTT_OPEN;
        if (is_next && h->state == TAKEN) {
            send_taken(h);
        }
    }
}

// ---- the beginning and the end ----

void mqtt_handover_settle(struct mqtt_client *c, uint64_t fingerprint)
{
    list_each(item, &c->handovers.all)
    {
        struct handover *h = list_entry(item, struct handover, link);
        if (h->state == SENT && h->fingerprint == fingerprint) {
            drop(h);
            return;
        }
    }
}

// One that a write has had stays with the session if that write succeeds.
void mqtt_handovers_forget_source(struct mqtt_source *source)
{
    struct mqtt_client *c = source->client;
    note_stored(c);
    list_each(item, &c->handovers.all)
    {
        struct handover *h = list_entry(item, struct handover, link);
        if (h->origin.source != source) {
            continue;
        }
        if (h->state <= SAVING && !h->is_offered) {
            drop(h);
            continue;
        }
        if (h->state == SAVING && h->is_in_record) {
            mqtt_settle(&h->origin, QUEUE_ACK);
        }
        if (h->state == SYNCING && (mqtt_is_closed(c) || !subscription_is_settling(&source->consumer))) {
            list_remove(&h->wait.link);
            move(h, TAKEN);
        }
        h->origin.source = NULL;
    }
}

void mqtt_handovers_init(struct mqtt_client *c)
{
    list_init(&c->handovers.all);
}

void mqtt_handovers_deinit(struct mqtt_client *c)
{
    list_each(item, &c->handovers.all)
    {
        remove_from_client(list_entry(item, struct handover, link));
    }
}

void mqtt_handovers_note_unsettled(struct mqtt_client *c)
{
    c->handovers.has_unsettled = true;
}

// An entry without a fingerprint stands for no message, and only pins its parts.
void mqtt_handovers_put(struct mqtt_client *c, struct buf *to, struct buf *guards)
{
    note_stored(c);
    const struct mqtt_source *guarded = NULL;
    list_each(item, &c->handovers.all)
    {
        struct handover *h = list_entry(item, struct handover, link);
        const struct mqtt_source *source = h->origin.source;
        if (h->state == WAITING || (!source && !h->is_in_record)) {
            continue;
        }
        const bool is_offered = h->state == SAVING && !h->is_in_record && mqtt_source_is_member(source) &&
                                mqtt_fence_is_current(source);
        if (is_offered && source != guarded) {
            buf_bytes(guards, &source->joins, sizeof(source->joins));
            guarded = source;
        }
        h->is_offered |= is_offered;
        const struct mqtt_owed owed = {.filter_hash = h->filter_hash,
                                       .fingerprint = h->is_in_record || is_offered ? h->fingerprint : 0,
                                       .topic = head_of(&h->stored).message.topic,
                                       .record = buf_span(&h->stored),
                                       .queue = buf_span(&h->queue)};
        mqtt_owed_put(to, &owed);
        mqtt_refusal_put_queue(&owed, to);
    }
}
