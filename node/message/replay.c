// SPDX-License-Identifier: Apache-2.0
#include "node/message/replay.h"
#include "node/base/decimal.h"
#include "node/message/annotate.h"
#include "node/message/header.h"
#include "node/message/mqtt_message.h"
#include "proto/amqp10/frame.h"
#include "proto/amqp10/sections.h"
#include "proto/mqtt/fields.h"

static const uint64_t TTL_MAX_MS = 315360000000;  // Ten years, as for a publisher.

void replay_buffers_deinit(struct replay_buffers *b)
{
    buf_deinit(&b->original);
    buf_deinit(&b->own);
    buf_deinit(&b->header);
    buf_deinit(&b->moved);
    buf_deinit(&b->annotations);
    buf_deinit(&b->mark);
    buf_deinit(&b->marked);
}

static struct span join_header(struct buf *to, uint8_t encoding, struct span own, struct span properties)
{
    to->len = 0;
    message_header_begin(to, encoding, own);
    buf_span_bytes(to, properties);
    return buf_span(to);
}

void replay_keep_encoding(struct stored_message *m, struct span stored, struct replay_buffers *b)
{
    struct amqp10_sections sections;
    if (amqp10_sections_read(stored, &sections) != RC_OK || sections.body.len == 0) {
        return;  // A client of the stream protocol may have stored any bytes.
    }
    if (message_keeps_properties(stored)) {
        return;
    }
    const struct span properties = m->header;
    struct span own, payload;
    m->header = join_header(&b->header, MESSAGE_AMQP10, span_str(""), properties);
    m->body = stored;
    if (message_find_original(m->header, stored, MESSAGE_MQTT, &b->original, &own, &payload)) {
        m->header = join_header(&b->header, MESSAGE_MQTT, own, properties);
        m->body = payload;
    }
}

// An MQTT subscriber sees only the message's own header. With the old id and time, its session could drop
// the copy as a repeat or as expired.
static void renew_mqtt(struct stored_message *m, const struct replay *replay, struct replay_buffers *b)
{
    struct mqtt_message own;
    if (!mqtt_message_read(message_own_header(m->header), m->body, &own)) {
        return;
    }
    const struct mqtt_property mark = {
        .id = MQTT_USER_PROPERTY, .bytes = span_str(MESSAGE_REPLAYED_FROM), .value = replay->queue};
    b->mark.len = b->own.len = 0;
    struct reader r = reader_of(own.properties);
    for (struct mqtt_property p; mqtt_property_next(&r, &p);) {
        if (p.id != mark.id || !span_equal(p.bytes, mark.bytes)) {
            mqtt_property_put(&b->mark, &p);
        }
    }
    if (mqtt_text_is_valid(mark.value)) {
        mqtt_property_put(&b->mark, &mark);
    }
    own.properties = buf_span(&b->mark);
    own.published_at_ms = replay->now_ms;
    own.id = (struct mqtt_message_id){0};
    own.is_deduplicated = false;
    mqtt_message_put_header(&b->own, &own);
    m->header = join_header(&b->header, MESSAGE_MQTT, buf_span(&b->own), header_properties(m->header));
}

bool replay_copy(struct stored_message *m, const struct replay *replay, struct replay_buffers *b)
{
    const size_t most = message_properties_max(replay->frame_max);
    if (most > 0 && header_properties(m->header).len > most) {
        return false;
    }
    if (message_encoding_of(m->header) == MESSAGE_MQTT) {
        renew_mqtt(m, replay, b);
    }
    if (m->annotations.len > 0) {
        b->moved.len = b->annotations.len = 0;
        message_record_move(m, &b->moved, &b->annotations);
        m->header = buf_span(&b->moved);
        m->annotations = buf_span(&b->annotations);
    }
    b->mark.len = b->own.len = 0;
    amqp10_put_text(&b->own, replay->queue);
    buf_str8(&b->mark, span_str(MESSAGE_REPLAYED_FROM));
    buf_str16(&b->mark, buf_span(&b->own));
    annotate_message(&m->header, &m->body, buf_span(&b->mark),
                     most > MESSAGE_COUNTS_BYTES_MAX ? most - MESSAGE_COUNTS_BYTES_MAX : 0, &b->marked);
    return true;
}

int64_t replay_ttl_ms(struct span header)
{
    struct span expiration;
    uint64_t ms;
    if (message_find_expiration(header, &expiration) && decimal_parse_capped(expiration, TTL_MAX_MS, &ms)) {
        return (int64_t)ms;
    }
    return -1;
}
