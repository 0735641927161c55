// SPDX-License-Identifier: Apache-2.0
// The entries of the outbox for the messages that wait on one way. They go before the later ones of a topic
// that now takes another way, and before the retained ones of a SUBSCRIBE.
//
// A backlog is opened before the routing changes. Afterwards every worker finishes what it has routed, and
// the queue is counted. If messages then expire or are purged, later ones of that queue take their place, or
// another count shows that there are none.
#include "node/base/moves.h"
#include "node/protocol/mqtt/outbox.h"

enum {
    // The question repeats itself meanwhile, and any answer counts. This ends that of a client that has left.
    QUESTION_MS = 60000,
    COUNTING_MS = 5000,  // Then the request is answered, and the backlog also has what comes until its count.
};

enum state {
    OPEN,     // Its messages are still being routed.
    CLOSED,   // They have arrived.
    ASKED,    // The question that is under way was asked after that.
    COUNTED,  // A later change can open it again.
};
static const uint32_t MOVES[] = {
    [OPEN] = MOVE_TO(OPEN) | MOVE_TO(CLOSED),
    [CLOSED] = MOVE_TO(OPEN) | MOVE_TO(ASKED) | MOVE_TO(COUNTED),
    [ASKED] = MOVE_TO(OPEN) | MOVE_TO(CLOSED) | MOVE_TO(COUNTED),
    [COUNTED] = MOVE_TO(OPEN),
};

struct backlog {
    struct mqtt_entry entry;
    enum mqtt_way way;
    enum state state;
    bool has_old_copies;
    int64_t end;  // What mqtt_outbox.passed is after its last message. INT64_MAX until it is counted.
};

// Returns NULL for an entry of another kind or way.
static struct backlog *backlog_at(const struct list *item, enum mqtt_way way)
{
    const struct mqtt_entry *e = list_entry(item, struct mqtt_entry, link);
    struct backlog *b = e->kind == MQTT_BACKLOG ? container_of(e, struct backlog, entry) : NULL;
    return b && b->way == way ? b : NULL;
}

static void move(struct mqtt_outbox *o, struct backlog *b, enum state next)
{
    assert(move_is_allowed(MOVES, b->state, next));
    o->uncounted += b->state == COUNTED;
    o->uncounted -= next == COUNTED;
    b->state = next;
}

// Returns whether there was any.
static bool move_all(struct mqtt_outbox *o, enum mqtt_way way, enum state from, enum state to)
{
    bool has_moved = false;
    list_each(item, &o->entries)
    {
        struct backlog *b = backlog_at(item, way);
        if (b && b->state == from) {
            move(o, b, to);
            has_moved = true;
        }
    }
    return has_moved;
}

void mqtt_backlog_free(struct mqtt_outbox *o, struct mqtt_entry *e)
{
    struct backlog *b = container_of(e, struct backlog, entry);
    o->uncounted -= b->state != COUNTED;
    mqtt_outbox_remove(o, e);
    free(b);
}

static bool end_if_sent(struct mqtt_outbox *o, struct backlog *b)
{
    if (o->passed[b->way] < b->end || !list_is_empty(&o->client->unsent)) {
        return false;
    }
    o->client->has_one_way |= b->has_old_copies;
    mqtt_backlog_free(o, &b->entry);
    return true;
}

// ---- opening ----

// One that is the last entry can simply grow.
static struct backlog *open_one(struct mqtt_client *c, enum mqtt_way way)
{
    struct mqtt_outbox *o = mqtt_outbox_of(c);
    struct backlog *b = NULL;
    for (const struct list *item = o->entries.prev; !b && item != &o->entries; item = item->prev) {
        b = backlog_at(item, way);
        if (o->entries_count < MQTT_OUTBOX_ENTRIES) {
            break;
        }
    }
    if (!b) {
        b = mem_alloc(sizeof(*b));
        *b = (struct backlog){.way = way, .state = COUNTED};
        mqtt_outbox_add(o, &b->entry, MQTT_BACKLOG);
    }
    move(o, b, OPEN);
    b->end = INT64_MAX;
    mqtt_deliveries_pause(c);
    return b;
}

void mqtt_backlogs_open(struct mqtt_client *c, unsigned ways)
{
    for (enum mqtt_way way = 0; way < MQTT_WAYS; way++) {
        if (ways & MQTT_WAY(way)) {
            open_one(c, way);
        }
    }
    c->request->open_ways |= ways;
    c->leftover_ways &= (uint8_t)~ways;
}

void mqtt_backlog_add(struct mqtt_client *c, enum mqtt_way way, uint64_t messages)
{
    struct backlog *b = open_one(c, way);
    move(c->outbox, b, CLOSED);
    if (messages <= UINT32_MAX) {
        move(c->outbox, b, COUNTED);
        b->end = c->outbox->passed[way] + (int64_t)messages;
    }
}

void mqtt_backlog_add_old_copies(struct mqtt_client *c)
{
    struct backlog *b = open_one(c, MQTT_BY_QUEUE_0);
    move(c->outbox, b, CLOSED);
    b->has_old_copies = true;
}

// ---- counting ----

// At most so many messages of that way have yet to pass.
static void note_count(struct mqtt_outbox *o, enum mqtt_way way, uint64_t waiting)
{
    const int64_t end = o->passed[way] + (int64_t)waiting;
    move_all(o, way, ASKED, COUNTED);
    list_each(item, &o->entries)
    {
        struct backlog *b = backlog_at(item, way);
        if (b && b->state == COUNTED && end < b->end) {
            o->needs_barrier |= b->end != INT64_MAX;
            b->end = end;
            end_if_sent(o, b);
        }
    }
    if (way == MQTT_BY_QUEUE_1 && waiting == 0) {
        mqtt_resend_note_empty_queue(o);
    }
}

static void on_counted(void *ctx, enum rc rc, const struct queue_info *info)
{
    struct mqtt_outbox *o = ctx;
    o->is_asking = false;
    if (!mqtt_outbox_answered(o)) {
        return;
    }
    const enum mqtt_way way = o->asked_way;
    const struct mqtt_source *source = o->client->own[way];
    if (rc != RC_OK || !source) {
        move_all(o, way, ASKED, CLOSED);
        retry_later(&o->count_retry, RETRY_FAILED, mqtt_now_ns(o->client->service));
        return;
    }
    uint64_t waiting = info->ready;
    if (info->consumers <= 1) {  // What a consumer of another protocol holds may never come.
        waiting += info->unacked;
        waiting -= min_u64(waiting, source->unsettled);
    }
    note_count(o, way, max_u64(waiting, o->early_count[way]));
}

// A count is only exact once the queue has applied the consumer and its acknowledgements.
static bool ask(struct mqtt_outbox *o, enum mqtt_way way)
{
    assert(!o->is_asking);
    struct mqtt_source *source = way == MQTT_DIRECTLY ? NULL : o->client->own[way];
    if (!source) {
        note_count(o, way, o->early_count[way]);
        mqtt_schedule(o->client);
        return true;
    }
    o->asked_way = way;
    o->is_asking = source->consumer.is_started && !subscription_is_settling(&source->consumer) &&
                   subscription_ask_counts(&source->consumer, QUESTION_MS, on_counted, o);
    return o->is_asking;
}

static void count_next(struct mqtt_outbox *o, uint64_t now_ns)
{
    for (enum mqtt_way way = 0; way < MQTT_WAYS && !o->is_asking; way++) {
        if (move_all(o, way, CLOSED, ASKED) && !ask(o, way)) {
            move_all(o, way, ASKED, CLOSED);
            retry_later(&o->count_retry, RETRY_SOON, now_ns);
        }
    }
}

void mqtt_backlogs_count(struct mqtt_outbox *o)
{
    struct mqtt_client *c = o->client;
    const uint64_t now_ns = mqtt_now_ns(c->service);
    if (o->uncounted > 0 && retry_is_due(&o->count_retry, now_ns)) {
        count_next(o, now_ns);
    }
    if (o->uncounted > 0 && !retry_is_due(&o->count_retry, now_ns)) {
        mqtt_schedule_at(c, o->count_retry.at_ns);
    }
    struct mqtt_request *r = c->request;
    if (!r || r->counted_by_ns == 0) {
        return;
    }
    if (o->uncounted == 0 || now_ns >= r->counted_by_ns) {
        r->counted_by_ns = 0;
        mqtt_unblock(c);
    } else {
        mqtt_schedule_at(c, r->counted_by_ns);
    }
}

// ---- closing ----

static void count_then(struct mqtt_client *c)
{
    struct mqtt_request *r = c->request;
    if ((r->open_ways & MQTT_WAY(MQTT_DIRECTLY)) && !mqtt_direct_has_reached(c, r->direct_mark)) {
        mqtt_yield(c, count_then);
        return;
    }
    for (enum mqtt_way way = 0; way < MQTT_WAYS; way++) {
        move_all(c->outbox, way, OPEN, CLOSED);
    }
    r->open_ways = 0;
    r->counted_by_ns = mqtt_now_ns(c->service) + COUNTING_MS * NS_PER_MS;
    mqtt_block(c, r->after_counting);
    mqtt_backlogs_count(c->outbox);
}

static void after_flushing(struct mqtt_client *c)
{
    c->request->direct_mark = c->service->direct.backlog_added;
    count_then(c);
}

void mqtt_backlogs_close_then(struct mqtt_client *c, mqtt_step_fn *step)
{
    struct mqtt_request *r = c->request;
    if (r->open_ways == 0) {
        mqtt_then(c, step);
        return;
    }
    uint64_t groups[MQTT_SESSION_QUEUES] = {0};
    for (unsigned way = 0; way < MQTT_SESSION_QUEUES; way++) {
        if (c->own[way] && (r->open_ways & MQTT_WAY(way))) {
            groups[way] = c->own[way]->consumer.group;
        }
    }
    r->after_counting = step;
    mqtt_wait(c, after_flushing);
    mqtt_peers_flush(c, groups[0], groups[1]);
}

// ---- delivering ----

// Every delivery resets `recount`.
void mqtt_backlog_await(struct mqtt_outbox *o, enum mqtt_way way)
{
    struct mqtt_client *c = o->client;
    // Shared subscriptions alone can keep the window full for ever.
    const bool uses_window = way == MQTT_BY_QUEUE_1 && c->own[way] && c->own[way]->unsettled > 0;
    const bool lacks_room = !connection_has_room(&c->conn) || (uses_window && c->sent_count >= c->window);
    if (o->is_asking || o->uncounted > 0 || lacks_room) {
        return;
    }
    const uint64_t now_ns = mqtt_now_ns(c->service);
    if (retry_is_due(&o->recount, now_ns)) {
        if (o->recount.pause_ms > 0) {
            ask(o, way);
        }
        retry_later(&o->recount, RETRY_FAILED, now_ns);
    }
    mqtt_schedule_at(c, o->recount.at_ns);
}

unsigned mqtt_backlog_open_ways(const struct mqtt_outbox *o, const struct mqtt_entry *e)
{
    const struct backlog *b = container_of(e, struct backlog, entry);
    return o->passed[b->way] < b->end ? MQTT_WAY(b->way) : 0;
}

bool mqtt_backlog_advance(struct mqtt_outbox *o, struct mqtt_entry *e)
{
    struct backlog *b = container_of(e, struct backlog, entry);
    if (end_if_sent(o, b)) {
        o->needs_barrier = true;
        return true;
    }
    mqtt_backlog_await(o, b->way);
    return false;
}

void mqtt_backlog_put(const struct mqtt_outbox *o, const struct mqtt_entry *e, struct buf *to)
{
    const struct backlog *b = container_of(e, struct backlog, entry);
    assert(b->way != MQTT_DIRECTLY);
    uint64_t messages = UINT64_MAX;
    if (b->state == COUNTED) {
        const struct mqtt_source *source = o->client->own[b->way];
        const int64_t left = b->end - o->passed[b->way] + (source ? source->unsettled : 0);
        messages = left > 0 ? (uint64_t)left : 0;
    }
    mqtt_owed_put(to, &(struct mqtt_owed){.filter_hash = b->way, .fingerprint = messages});
}
