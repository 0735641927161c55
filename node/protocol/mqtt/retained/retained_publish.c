// SPDX-License-Identifier: Apache-2.0
// Storing the retained messages of a client.
//
// A message is stored before it is routed, and stays in the input meanwhile. One command also stores the
// retained messages that have arrived behind it, so a burst costs one round trip, and keeps its order among
// the client's other packets. The command fails if a later connection has taken the client id.
#include "node/base/retry.h"
#include "node/protocol/mqtt/client.h"

enum {
    BATCH_PACKETS = 1024,
    BATCH_BYTES = 256 << 10,
    WRITING_BYTES_MAX = 4 << 20,  // Of a worker. Further clients wait.
    WOKEN_PER_WRITE = 16,
};

struct batch {
    struct mqtt_client *client;
    struct mqtt_reservation reservation;
    uint32_t packets;  // So many PUBLISH packets are covered, whether they are retained or not.
    uint64_t bytes;
    // These are only used until the command is submitted.
    struct buf records;  // One after the other (str32). One without a payload clears its topic.
    struct map latest;   // Topic -> the end of its last record, as a number in the pointer.
};

static enum mqtt_room batch_add(struct batch *b, const struct mqtt_message *m)
{
    struct mqtt_service *s = b->client->service;
    const struct span vhost = b->client->session.vhost_name;
    const size_t at = b->records.len;
    buf_u32(&b->records, 0);
    mqtt_retained_put(&b->records, vhost, m);
    const size_t bytes = b->records.len - at - sizeof(uint32_t);
    buf_patch_u32(&b->records, at, (uint32_t)bytes);
    enum mqtt_room room = MQTT_HAS_ROOM;
    if (m->payload.len > 0) {
        room = mqtt_retained_reserve(s, &b->reservation, vhost, m->topic, bytes, true);
    }
    if (room == MQTT_HAS_ROOM) {
        map_put_bytes(&b->latest, m->topic,
                      (void *)(uintptr_t)b->records.len);  // NOLINT(performance-no-int-to-ptr)
    } else {
        b->records.len = at;
    }
    return room;
}

// It stops at the first packet that might be refused or have to wait.
static void batch_add_later(struct batch *b, struct span input)
{
    struct mqtt_client *c = b->client;
    struct mqtt_packet p;
    struct mqtt_message m;
    for (size_t size;
         b->packets < BATCH_PACKETS && mqtt_packet_size(input, &size) == RC_OK && size <= input.len &&
         size <= c->service->settings.packet_bytes_max && b->records.len + size <= BATCH_BYTES;
         input = span_of(input.ptr + size, input.len - size)) {
        if (mqtt_packet_decode(span_of(input.ptr, size), c->version, &p) != MQTT_SUCCESS ||
            mqtt_has_too_many_parts(&c->service->settings, &p)) {
            return;
        }
        if (p.type == MQTT_PUBACK || p.type == MQTT_PINGREQ) {
            continue;
        }
        if (p.type != MQTT_PUBLISH || !mqtt_publish_preview(c, &p.publish, b->packets, &m) ||
            (m.is_retained && batch_add(b, &m) != MQTT_HAS_ROOM)) {
            return;
        }
        b->packets++;
    }
}

static void put_latest_records(const struct batch *b, struct meta_command *command)
{
    for (struct reader r = reader_of(buf_span(&b->records)); reader_left(&r) > 0;) {
        const struct span record = reader_str32(&r);
        struct mqtt_message m;
        if (!mqtt_retained_read(record, &m) || (uintptr_t)map_get_bytes(&b->latest, m.topic) != r.pos) {
            continue;
        }
        if (m.payload.len > 0) {
            mqtt_retained_store(command, m.topic, record);
        } else {
            mqtt_retained_clear(command, b->client->session.vhost_name, m.topic);
        }
    }
}

static bool add_conditions(void *ctx, struct meta_command *command)
{
    const struct batch *b = ctx;
    const struct mqtt_client *c = b->client;
    if (mqtt_is_closed(c)) {
        return false;
    }
    mqtt_require_unchanged(command, &c->key,
                           mqtt_store_find(c->service, c->session.vhost_name, MQTT_SESSIONS, &c->key));
    mqtt_reservation_guard(&b->reservation, command);
    return true;
}

void mqtt_retained_end_write(struct mqtt_service *s, uint64_t bytes)
{
    s->retained.writing_bytes -= bytes;
    mqtt_schedule_some(&s->retained.waiting, s->retained.writing_bytes > 0 ? WOKEN_PER_WRITE : UINT32_MAX);
}

static void on_written(void *ctx, const struct meta_result *result)
{
    struct batch *b = ctx;
    struct mqtt_client *c = b->client;
    struct mqtt_service *s = c->service;
    mqtt_reservation_release(s, &b->reservation);
    mqtt_retained_end_write(s, b->bytes);
    mqtt_publish_note_stored(c, result->rc == RC_OK ? b->packets : 0);
    mqtt_resume(c, result->rc);
    free(b);
}

// After a conflict the messages are stored again, unless a later connection has closed this one.
static void after_writing(struct mqtt_client *c)
{
    if (mqtt_steps_result(&c->steps) != RC_OK && !mqtt_is_conflict(mqtt_steps_result(&c->steps))) {
        mqtt_close(c, MQTT_FAILED, "a retained message cannot be stored");
    }
}

static void submit(struct batch *b, bool is_large)
{
    struct mqtt_service *s = b->client->service;
    b->bytes = b->records.len;
    s->retained.writing_bytes += b->bytes;
    mqtt_wait(b->client, after_writing);
    if (is_large) {
        struct reader r = reader_of(buf_span(&b->records));
        mqtt_retained_store_large(s, reader_str32(&r), add_conditions, on_written, b);
        return;
    }
    struct meta_command command;
    meta_command_init(&command);
    add_conditions(b, &command);
    put_latest_records(b, &command);
    mqtt_store_submit_answered(s, &command, on_written, b);
}

static void wait_for_writes(struct mqtt_client *c)
{
    struct mqtt_service *s = c->service;
    if (s->retained.writing_bytes > 0) {
        mqtt_wait_in(c, &s->retained.waiting);
    } else {
        mqtt_schedule_at(c, mqtt_now_ns(s) + retry_longest_ns(RETRY_POLL));
    }
}

bool mqtt_retained_may_write(struct mqtt_client *c)
{
    const bool has_room = c->service->retained.writing_bytes < WRITING_BYTES_MAX;
    if (!has_room) {
        wait_for_writes(c);
    }
    return has_room;
}

bool mqtt_retain(struct mqtt_client *c, const struct mqtt_message *m, struct span later_input)
{
    assert(c->state == MQTT_OPEN);
    if (!mqtt_retained_may_write(c)) {
        return true;
    }
    struct batch *b = mem_alloc(sizeof(*b));
    *b = (struct batch){.client = c, .packets = 1};
    map_init_bytes(&b->latest);
    const enum mqtt_room room = batch_add(b, m);
    if (room == MQTT_HAS_ROOM) {
        const bool is_large = m->payload.len > 0 && b->records.len - sizeof(uint32_t) > META_PAYLOAD_MAX;
        batch_add_later(b, later_input);
        submit(b, is_large);
    } else if (room == MQTT_ROOM_IS_RESERVED) {
        wait_for_writes(c);
    }
    buf_deinit(&b->records);
    map_deinit(&b->latest);
    if (room != MQTT_HAS_ROOM) {
        free(b);
    }
    return room != MQTT_HAS_NO_ROOM;
}
