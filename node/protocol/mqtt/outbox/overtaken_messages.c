// SPDX-License-Identifier: Apache-2.0
// Dropping the messages that late_messages.c has failed to keep in order.
//
// Only messages that come by different ways can change places, and all that are sent above QoS 0 come by one
// way. So MQTT 5.0 §4.6 holds if a message is not sent at QoS 0 after a later one of its publisher and topic.
// While a node is late, the session therefore keeps a mark of the last one that it has sent of each.
//
// The messages of one connection are numbered. Those of two are compared by their times, and the one that has
// come by a former way of its topic counts as the earlier unless the clocks leave no doubt.
//
// Only a mark can drop a message. So the marks are stored while the connection runs, in case its node dies.
// No delivery waits for that write.
#include "node/protocol/mqtt/outbox/outbox.h"

enum { STORED_MARKS_MAX = 4096, MARK_BYTES = 96 };  // In memory, only the budget bounds them.
enum { MARKS_PER_ENTRY = 1024 };                    // Of the stored outbox.
enum { PAUSE_MS_PER_MARK = 1 };  // Between two writes, which bounds the bytes that they store in a second.
enum { STORED_MS = 24 * 3600 * 1000 };  // Once no node is late, an older mark ends with its connection.
enum { CLOCK_ERROR_MS = 3000 };         // Between the times of two nodes (docs/internals/time.md).

struct mark {
    struct mqtt_message_id id;
    int64_t published_at_ms;
    enum mqtt_way way;
};

// They outlast the outbox, since an overtaken message may wait deep in its queue.
struct mqtt_marks {
    struct map last;       // A hash of the publisher and the topic -> struct mark
    bool needs_write;      // The stored marks would not tell of a message that may have been overtaken.
    uint64_t write_at_ns;  // That write waits until then.
};

static struct mqtt_marks *marks_of(struct mqtt_client *c)
{
    if (!c->marks) {
        c->marks = mem_zalloc(sizeof(*c->marks));
        map_init_u64(&c->marks->last);
    }
    return c->marks;
}

static bool may_precede(const struct mqtt_message *m, const struct mark *mark, bool is_former_way)
{
    if (m->id.connection == mark->id.connection) {
        return m->id.serial < mark->id.serial;
    }
    return m->published_at_ms - (is_former_way ? CLOCK_ERROR_MS : 0) < mark->published_at_ms;
}

// Returns NULL if there is no room.
static struct mark *find_or_add_mark(struct mqtt_client *c, uint64_t key)
{
    struct mark *mark = map_get(&c->marks->last, key);
    if (mark) {
        return mark;
    }
    struct budget *budget = c->service->shared->budget;
    if (budget_is_tight(budget, BUDGET_MQTT)) {
        return NULL;
    }
    mark = mem_zalloc(sizeof(*mark));
    budget_charge(budget, BUDGET_MQTT, MARK_BYTES);
    map_put(&c->marks->last, key, mark);
    return mark;
}

static void note_sent(struct mqtt_client *c, uint64_t key, struct mark sent, bool is_former_way)
{
    struct mqtt_marks *marks = c->marks;
    struct mqtt_outbox *o = c->outbox;
    // The backlogs of the change itself come before everything that took a new way.
    const bool may_overtake = !is_former_way && (o->missed_ways & ~MQTT_WAY(sent.way)) &&
                              (o->entries_count == 0 || o->has_late_backlogs);
    struct mark *mark = find_or_add_mark(c, key);
    if (!mark) {
        return;
    }
    // The next message of the same connection and way overtakes nothing that the stored one has not.
    const bool is_new = mark->id.connection != sent.id.connection || mark->way != sent.way;
    if (may_overtake && (is_new || !o->may_have_overtaken)) {
        o->may_have_overtaken = true;
        marks->needs_write = true;
        mqtt_schedule(c);
    }
    *mark = sent;
}

bool mqtt_is_overtaken(struct mqtt_client *c, const struct mqtt_message *m, enum mqtt_way way,
                       bool is_former_way)
{
    const bool has_late_node = c->outbox && c->outbox->missed_ways != 0;
    if ((!has_late_node && !c->marks) || m->id.connection == 0 || m->id.serial == MQTT_WILL_SERIAL) {
        return false;
    }
    struct mqtt_marks *marks = marks_of(c);
    const uint64_t key = hash_u64(m->publisher) ^ hash_bytes(m->topic);
    const struct mark *mark = map_get(&marks->last, key);
    if (mark && mark->way != way && may_precede(m, mark, is_former_way)) {
        return true;
    }
    if (has_late_node) {
        note_sent(c, key, (struct mark){m->id, m->published_at_ms, way}, is_former_way);
    } else if (mark) {
        free(map_remove(&marks->last, key));
        budget_release(c->service->shared->budget, BUDGET_MQTT, MARK_BYTES);
    }
    if (!has_late_node && map_count(&marks->last) == 0) {
        mqtt_marks_free(c);
    }
    return false;
}

// ---- the stored form ----

void mqtt_marks_turn(struct mqtt_client *c)
{
    struct mqtt_marks *marks = c->marks;
    if (!marks || !marks->needs_write) {
        return;
    }
    const uint64_t now_ns = mqtt_now_ns(c->service);
    if (now_ns < marks->write_at_ns) {
        mqtt_schedule_at(c, marks->write_at_ns);
        return;
    }
    marks->needs_write = false;
    marks->write_at_ns = now_ns + (uint64_t)map_count(&marks->last) * PAUSE_MS_PER_MARK * NS_PER_MS;
    mqtt_session_changed(c);
}

static void put_entry(struct buf *entry, struct buf *to)
{
    assert(entry->len <= MQTT_OWED_BYTES_MAX);
    if (entry->len > 0) {
        mqtt_owed_put(to, &(struct mqtt_owed){.filter_hash = MQTT_OWED_MARKS, .record = buf_span(entry)});
    }
    entry->len = 0;
}

void mqtt_marks_put(const struct mqtt_client *c, bool is_last_write, struct buf *to)
{
    const bool is_needed = c->outbox && c->outbox->may_have_overtaken;
    if (!c->marks || (!is_needed && !is_last_write)) {
        return;
    }
    const size_t start = to->len;
    struct buf entry = {0};
    uint32_t pos = 0, stored = 0;
    uint64_t key;
    for (const struct mark *mark;
         stored < STORED_MARKS_MAX && (mark = map_next(&c->marks->last, &pos, &key, NULL));) {
        if (!is_needed && mqtt_age_ms(c->service, mark->published_at_ms) >= STORED_MS) {
            continue;
        }
        if (entry.len == 0) {
            buf_u8(&entry, 0);  // No retained message has this version.
        }
        buf_u64(&entry, key);
        buf_u64(&entry, mark->id.connection);
        buf_u64(&entry, mark->id.serial);
        buf_u64(&entry, (uint64_t)mark->published_at_ms);
        buf_u8(&entry, (uint8_t)mark->way);
        if (++stored % MARKS_PER_ENTRY == 0) {
            put_entry(&entry, to);
        }
    }
    put_entry(&entry, to);
    buf_deinit(&entry);
    if (mqtt_sessions_are_overfull(c->service, c->session.vhost_name, to->len - start)) {
        to->len = start;
    }
}

static void load_entry(struct mqtt_client *c, struct span entry)
{
    marks_of(c);
    struct reader r = reader_of(entry);
    for (reader_u8(&r); !r.is_bad && reader_left(&r) > 0;) {
        struct mark *mark = find_or_add_mark(c, reader_u64(&r));
        if (!mark) {
            return;
        }
        mark->id.connection = reader_u64(&r);
        mark->id.serial = reader_u64(&r);
        mark->published_at_ms = (int64_t)(reader_u64(&r) & INT64_MAX);
        mark->way = reader_u8(&r);
    }
}

void mqtt_marks_load(struct mqtt_client *c, const struct mqtt_session_record *record)
{
    struct reader r = reader_of(record->outbox);
    for (struct mqtt_owed owed; mqtt_owed_next(&r, &owed);) {
        if (owed.filter_hash == MQTT_OWED_MARKS) {
            load_entry(c, owed.record);
        }
    }
    if (record->flags & MQTT_MAY_HAVE_OVERTAKEN) {
        mqtt_outbox_of(c)->may_have_overtaken = true;
    }
}

void mqtt_marks_free(struct mqtt_client *c)
{
    if (!c->marks) {
        return;
    }
    uint32_t pos = 0;
    for (struct mark *mark; (mark = map_next(&c->marks->last, &pos, NULL, NULL));) {
        budget_release(c->service->shared->budget, BUDGET_MQTT, MARK_BYTES);
        free(mark);
    }
    map_deinit(&c->marks->last);
    free(c->marks);
    c->marks = NULL;
}
