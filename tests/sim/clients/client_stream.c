// SPDX-License-Identifier: Apache-2.0
// The client of the stream protocol. A publisher's id is the index of its route, and a publishing id is the
// message's id. It talks to whichever node it has reached, as through a load balancer.
#include "proto/stream/command.h"
#include "tests/sim/clients/amqp10_message.h"
#include "tests/sim/clients/client.h"

enum { FRAME_MAX = 1 << 20, DELIVER_MAX = 64 << 20, CHUNK_HEADER_BYTES = 48, CHUNK_OF_MESSAGES = 0 };

enum publisher_state { PUBLISHER_NONE, PUBLISHER_DECLARING, PUBLISHER_DECLARED };

struct wire {
    bool is_tuned;
    enum publisher_state publishers[CLIENT_ROUTES_MAX];
    uint8_t subscription;
    uint32_t credit;   // In chunks.
    bool has_started;  // The subscription has reached its offset.
    bool is_querying;
    uint32_t sequence_min;  // What the answer to that query must have reached.
};

// The correlation id says which publisher a request is about.
static size_t begin_request(struct client *c, enum stream_key key, uint32_t correlation)
{
    return stream_frame_begin_request(&c->out, key, correlation);
}

static void end_frame(struct client *c, size_t at)
{
    stream_frame_end(&c->out, at, 0);
}

static void put_text(struct client *c, const char *text)
{
    stream_frame_put_string(&c->out, span_str(text));
}

// ---- opening and closing ----

static void log_in(struct client *c)
{
    *(struct wire *)c->wire = (struct wire){0};
    size_t at = begin_request(c, STREAM_KEY_PEER_PROPERTIES, 0);
    buf_u32be(&c->out, 0);
    end_frame(c, at);
    end_frame(c, begin_request(c, STREAM_KEY_SASL_HANDSHAKE, 0));
    at = begin_request(c, STREAM_KEY_SASL_AUTHENTICATE, 0);
    put_text(c, "PLAIN");
    buf_u32be(&c->out, (uint32_t)(strlen(c->style.user) + strlen(PASSWORD) + 2));
    buf_printf(&c->out, "%c%s%c%s", 0, c->style.user, 0, PASSWORD);
    end_frame(c, at);
}

static void on_tune(struct client *c)
{
    ((struct wire *)c->wire)->is_tuned = true;
    size_t at = stream_frame_begin(&c->out, STREAM_KEY_TUNE, 1);
    buf_u32be(&c->out, FRAME_MAX);
    buf_u32be(&c->out, c->style.heartbeat_s);
    end_frame(c, at);
    at = begin_request(c, STREAM_KEY_OPEN, 0);
    put_text(c, c->style.vhost);
    end_frame(c, at);
}

static void heartbeat(struct client *c)
{
    if (((struct wire *)c->wire)->is_tuned) {
        end_frame(c, stream_frame_begin(&c->out, STREAM_KEY_HEARTBEAT, 1));
    }
}

static void close_connection(struct client *c)
{
    const size_t at = begin_request(c, STREAM_KEY_CLOSE, 0);
    buf_u16be(&c->out, STREAM_CODE_OK);
    put_text(c, "done");
    end_frame(c, at);
}

// ---- publishing ----

static void declare_publishers(struct client *c)
{
    struct wire *w = c->wire;
    for (uint32_t i = 0; i < c->style.routes_count; i++) {
        if (w->publishers[i] != PUBLISHER_NONE) {
            continue;
        }
        w->publishers[i] = PUBLISHER_DECLARING;
        const size_t at = begin_request(c, STREAM_KEY_DECLARE_PUBLISHER, i);
        buf_u8(&c->out, (uint8_t)i);
        put_text(c, c->style.has_reference ? c->name : "");
        put_text(c, c->style.routes[i]->key);
        end_frame(c, at);
    }
}

// No publisher is declared during a disk alarm. The nodes notice its end up to two seconds late.
static bool has_disk_alarm(const struct client *c)
{
    const uint64_t last_ns = world_last_fault_ns(c->run->world, WORLD_DISK_ALARM | WORLD_DISK_FULL, 0);
    return last_ns != 0 && run_now(c->run) < last_ns + 2 * SIM_S;
}

static void on_declared(struct client *c, uint32_t route, uint16_t code)
{
    struct wire *w = c->wire;
    if (route >= c->style.routes_count || (code == STREAM_CODE_OK && c->style.is_intruder)) {
        client_violation(c, "gets a publisher that it has not asked for or may not have");
    } else if (code == STREAM_CODE_NOT_AVAILABLE) {
        client_check_reason(c, "no publisher, as its stream is not available");
        w->publishers[route] = PUBLISHER_NONE;
    } else if (code == STREAM_CODE_PRECONDITION_FAILED && has_disk_alarm(c)) {
        w->publishers[route] = PUBLISHER_NONE;
    } else if (code == STREAM_CODE_OK) {
        w->publishers[route] = PUBLISHER_DECLARED;
    } else {
        client_refused(c, "the code %u for a publisher", code);
    }
}

static bool can_publish(const struct client *c, uint32_t route)
{
    return ((const struct wire *)c->wire)->publishers[route] == PUBLISHER_DECLARED;
}

static bool is_idle(const struct client *c)
{
    for (uint32_t i = 0; i < c->style.routes_count; i++) {
        if (!can_publish(c, i)) {
            return false;
        }
    }
    return true;
}

static void publish(struct client *c, struct publication *p, struct span body)
{
    c->scratch.len = 0;
    amqp10_message_put(&c->scratch, p->message, body);
    const size_t at = stream_frame_begin(&c->out, STREAM_KEY_PUBLISH, 1);
    buf_u8(&c->out, (uint8_t)p->route);
    buf_u32be(&c->out, 1);
    buf_u64be(&c->out, p->number);
    buf_str32be(&c->out, buf_span(&c->scratch));
    end_frame(c, at);
}

static void on_answers(struct client *c, struct reader *r, bool is_confirmed)
{
    reader_u8(r);
    for (uint32_t left = reader_u32be(r); left > 0 && !r->is_bad; left--) {
        const uint64_t number = reader_u64be(r);
        if (!is_confirmed) {
            client_log(c, "gets the publish error %u", reader_u16be(r));
        }
        client_answered(c, number, number, is_confirmed);
    }
}

static uint32_t last_confirmed(const struct client *c, const struct route *route)
{
    const struct ledger *l = &c->run->ledger;
    for (uint32_t id = l->messages_count; id > 0; id--) {
        const struct message *m = l->messages[id - 1];
        if (m->publisher == c->index && m->route == route && m->state == MESSAGE_CONFIRMED) {
            return id;
        }
    }
    return 0;
}

static void query_sequence(struct client *c)
{
    struct wire *w = c->wire;
    w->is_querying = true;
    w->sequence_min = last_confirmed(c, c->style.routes[0]);
    const size_t at = begin_request(c, STREAM_KEY_QUERY_SEQUENCE, 0);
    put_text(c, c->name);
    put_text(c, c->style.routes[0]->key);
    end_frame(c, at);
}

static void on_sequence(struct client *c, uint16_t code, uint64_t sequence)
{
    struct wire *w = c->wire;
    w->is_querying = false;
    if (code != STREAM_CODE_OK) {
        client_check_reason(c, "no sequence");
    } else if (sequence < w->sequence_min) {
        client_violation(c, "is told a sequence below %u, which was confirmed", w->sequence_min);
    }
}

// ---- consuming ----

static void subscribe(struct client *c)
{
    struct wire *w = c->wire;
    w->credit = c->style.prefetch;
    w->has_started = false;
    const size_t at = begin_request(c, STREAM_KEY_SUBSCRIBE, 0);
    buf_u8(&c->out, ++w->subscription);
    put_text(c, c->style.sink->name);
    buf_u16be(&c->out, STREAM_OFFSET_ABSOLUTE);
    buf_u64be(&c->out, c->reading.next_offset);
    buf_u16be(&c->out, (uint16_t)w->credit);
    end_frame(c, at);
}

static void unsubscribe(struct client *c)
{
    const size_t at = begin_request(c, STREAM_KEY_UNSUBSCRIBE, 0);
    buf_u8(&c->out, ((struct wire *)c->wire)->subscription);
    end_frame(c, at);
}

// Credit is granted only when it has run out, so that a chunk beyond it is noticed.
static void tick(struct client *c)
{
    struct wire *w = c->wire;
    declare_publishers(c);
    if (c->style.has_reference && !w->is_querying && c->run->phase == RUN_LOADED && run_chance(c->run, 8)) {
        query_sequence(c);
    }
    if (c->consumer == CONSUMER_ACTIVE && w->credit == 0) {
        w->credit = c->run->phase == RUN_LOADED ? c->style.prefetch : CLIENT_PREFETCH_MAX;
        const size_t at = stream_frame_begin(&c->out, STREAM_KEY_CREDIT, 1);
        buf_u8(&c->out, w->subscription);
        buf_u16be(&c->out, (uint16_t)w->credit);
        end_frame(c, at);
    }
}

// A subscription starts with the chunk that holds its offset, so earlier messages are skipped. Without a
// leader, a replica that is behind may start it at an earlier chunk.
static void on_chunk(struct client *c, struct reader *r)
{
    struct wire *w = c->wire;
    if (reader_u8(r) != w->subscription || c->consumer == CONSUMER_NONE || w->credit == 0) {
        client_violation(c, "gets a chunk beyond its credit, or for a subscription that has ended");
        return;
    }
    w->credit--;
    struct reader header = reader_of(reader_span(r, CHUNK_HEADER_BYTES));
    reader_u8(&header);  // The version.
    const uint8_t type = reader_u8(&header);
    const uint16_t entries = reader_u16be(&header);
    reader_take(&header, sizeof(uint32_t) + 2 * sizeof(uint64_t));  // Records, timestamp and epoch.
    const uint64_t first = reader_u64be(&header), start = c->reading.next_offset;
    const bool may_start_early = run_has_failed_since(c->run, c->reading.started_ns);
    for (uint16_t i = 0; i < entries && type == CHUNK_OF_MESSAGES; i++) {
        struct stream_wire_entry entry;
        struct delivery d = {.is_settled = true};
        if (!stream_entry_read(r, &entry) || entry.is_batch || !amqp10_message_read(entry.body, &d)) {
            client_violation(c, "gets a malformed chunk");
            return;
        }
        d.is_redelivered = false;
        d.has_offset = true;
        d.offset = first + i;
        if (d.offset >= start || w->has_started || (first + entries <= start && !may_start_early)) {
            w->has_started = true;
            client_delivered(c, &d);
        }
    }
}

static void intrude(struct client *c)
{
    const size_t at = begin_request(c, STREAM_KEY_DELETE, 0);
    put_text(c, c->style.sink->name);
    end_frame(c, at);
}

// ---- reading ----

// The broker has removed the publishers and subscriptions of that stream.
static void on_metadata_update(struct client *c, struct reader *r)
{
    struct wire *w = c->wire;
    reader_u16be(r);
    const struct span stream = stream_frame_read_string(r);
    client_check_reason(c, "a MetadataUpdate");
    for (uint32_t i = 0; i < c->style.routes_count; i++) {
        if (w->publishers[i] == PUBLISHER_DECLARED && span_equal(stream, span_str(c->style.routes[i]->key))) {
            w->publishers[i] = PUBLISHER_NONE;
            client_route_lost(c, i);
        }
    }
    if (c->consumer == CONSUMER_ACTIVE && span_equal(stream, span_str(c->style.sink->name))) {
        client_cancelled(c, "the end of its subscription");
    }
}

static void on_response(struct client *c, enum stream_key key, struct reader *r)
{
    if (key == STREAM_KEY_CREDIT) {
        client_check_reason(c, "a refusal of its credit");
        return;
    }
    const uint32_t correlation = reader_u32be(r);
    const uint16_t code = reader_u16be(r);
    if (key == STREAM_KEY_DECLARE_PUBLISHER) {
        on_declared(c, correlation, code);
    } else if (key == STREAM_KEY_QUERY_SEQUENCE) {
        on_sequence(c, code, reader_u64be(r));
    } else if (key == STREAM_KEY_SUBSCRIBE && code == STREAM_CODE_NOT_AVAILABLE) {
        client_cancelled(c, "no subscription, as its stream is not available");
    } else if (code != STREAM_CODE_OK) {
        client_refused(c, "the code %u for the command %u", code, key);
    } else if (key == STREAM_KEY_OPEN) {
        declare_publishers(c);
        client_opened(c);
    } else if (key == STREAM_KEY_SUBSCRIBE) {
        client_subscribed(c);
    } else if (key == STREAM_KEY_UNSUBSCRIBE) {
        client_unsubscribed(c);
    } else if (key == STREAM_KEY_CLOSE) {
        client_closed(c);
    } else if (key == STREAM_KEY_DELETE) {
        client_violation(c, "deletes a stream without the permission");
    }
}

static size_t read_frame(struct client *c, struct span input)
{
    uint32_t size = 0;
    const enum rc rc = stream_frame_peek(input, DELIVER_MAX, &size);
    if (rc == RC_MORE) {
        return 0;
    }
    struct reader r = reader_of(span_of(input.ptr + STREAM_FRAME_SIZE_BYTES, rc == RC_OK ? size : 0));
    const uint16_t key = reader_u16be(&r);
    reader_u16be(&r);  // The client has not asked for any version but the first.
    if (key == STREAM_KEY_DELIVER) {
        on_chunk(c, &r);
    } else if (key == STREAM_KEY_PUBLISH_CONFIRM || key == STREAM_KEY_PUBLISH_ERROR) {
        on_answers(c, &r, key == STREAM_KEY_PUBLISH_CONFIRM);
    } else if (key == STREAM_KEY_TUNE) {
        on_tune(c);
    } else if (key == STREAM_KEY_METADATA_UPDATE) {
        on_metadata_update(c, &r);
    } else if (key == STREAM_KEY_CLOSE) {
        reader_u32be(&r);
        client_refused(c, "Close with the code %u", reader_u16be(&r));
    } else if (key & STREAM_KEY_RESPONSE) {
        on_response(c, (enum stream_key)(key & ~STREAM_KEY_RESPONSE), &r);
    }
    if (r.is_bad) {
        client_violation(c, "gets a malformed frame");
        return 0;
    }
    return STREAM_FRAME_SIZE_BYTES + (size_t)size;
}

const struct client_protocol client_stream = {.name = "stream",
                                              .port = WORLD_STREAM,
                                              .wire_bytes = sizeof(struct wire),
                                              .silence_percent = 200,
                                              .heartbeat_percent = 100,
                                              .has_own_credit = true,
                                              .log_in = log_in,
                                              .read = read_frame,
                                              .heartbeat = heartbeat,
                                              .close = close_connection,
                                              .publish = publish,
                                              .subscribe = subscribe,
                                              .unsubscribe = unsubscribe,
                                              .can_publish = can_publish,
                                              .tick = tick,
                                              .is_idle = is_idle,
                                              .intrude = intrude};
