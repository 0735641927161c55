// SPDX-License-Identifier: Apache-2.0
// DeclarePublisher, Publish and DeletePublisher, with confirms and back pressure. Messages are opaque here:
// they go to the stream as the client encoded them.
#include "node/base/escape.h"
#include "node/base/log.h"
#include "node/base/metrics.h"
#include "node/base/minmax.h"
#include "node/message/internal.h"
#include "node/protocol/stream/client.h"
#include "node/queue/queue_type.h"
#include <stdlib.h>

// Confirms and errors are split into frames of this many ids, which fit the smallest frame limit in use.
enum { IDS_PER_FRAME = 800 };
// How long messages wait for a stream that has replicas, but no majority or no leader. Elections and most
// restarts take less.
#define UNAVAILABLE_NS (8 * NS_PER_S)

struct client_publisher {
    struct stream_client *client;
    struct stream_publisher *publisher;
    uint64_t stream;
    uint64_t published, confirmed, errored;  // Entries. Those that errored are not among the published.
    uint64_t unavailable_ns;      // Since when it has waited for a stream that is not available, or 0.
    struct span name, reference;  // They point into `texts`.
    bool shares_stream;  // With another publisher of the connection, so the order of their frames matters.
    uint8_t id;
    uint8_t texts[];
};

// ---- back pressure ----

static void resume_if_capacity(struct stream_client *c)
{
    const struct stream_server_config *config = &c->server->config;
    const bool has_credits = c->unconfirmed + config->credits_for_unblocking < config->initial_credits;
    if (c->wait == CLIENT_WAITS_FOR_CAPACITY && (has_credits || c->unconfirmed == 0)) {
        client_resume(c);
    }
}

static bool is_full(const struct client_publisher *p)
{
    struct stream_client *c = p->client;
    return c->unconfirmed >= c->server->config.initial_credits || stream_publisher_is_full(p->publisher) ||
           (c->unconfirmed > 0 && budget_is_spent(client_budget(c), BUDGET_PUBLISHES));
}

// A refused message of a named publisher would be taken for a duplicate once a later one has been stored.
static bool can_be_refused(const struct client_publisher *p)
{
    return p->reference.len == 0;
}

void publishers_admit(struct stream_client *c, struct span input, size_t frame_bytes)
{
    enum { HEAD_BYTES = STREAM_FRAME_SIZE_BYTES + 2 + 2 + 1 + 4 };
    if (input.len < HEAD_BYTES || frame_bytes < HEAD_BYTES) {
        return;
    }
    struct reader r = reader_of(input);
    reader_u32be(&r);  // The size.
    const uint16_t key = reader_u16be(&r);
    reader_u16be(&r);  // The version.
    const struct client_publisher *p = map_get(&c->publishers, reader_u8(&r));
    if (key == STREAM_KEY_PUBLISH && p) {
        const struct admission_request request = {.unread_bytes = frame_bytes > input.len ? frame_bytes : 0,
                                                  .can_be_refused = can_be_refused(p)};
        connection_admit(&c->conn, &request);
    }
}

// ---- what the stream reports ----

static void on_confirmed(void *ctx, const uint64_t *ids, uint32_t count)
{
    struct client_publisher *p = ctx;
    struct stream_client *c = p->client;
    struct buf *out = &c->conn.out;
    for (uint32_t first = 0; first < count; first += IDS_PER_FRAME) {
        const uint32_t part = count - first < IDS_PER_FRAME ? count - first : IDS_PER_FRAME;
        const size_t at = stream_frame_begin(out, STREAM_KEY_PUBLISH_CONFIRM, 1);
        buf_u8(out, p->id);
        buf_u32be(out, part);
        for (uint32_t i = 0; i < part; i++) {
            buf_u64be(out, ids[first + i]);
        }
        client_send(c, at);
    }
    p->confirmed += count;
    p->unavailable_ns = 0;
    c->unconfirmed -= count;
    metrics_client(c->server->config.metrics, METRIC_CONFIRMED, count);
    history_vhost_count(c->session.history, HISTORY_CONFIRM, count);
    resume_if_capacity(c);
}

static void on_writable(void *ctx)
{
    struct client_publisher *p = ctx;
    resume_if_capacity(p->client);
}

static void on_ended(void *ctx)
{
    struct client_publisher *p = ctx;
    client_drop_stream(p->client, p->stream, p->name);
}

// ---- declaring and deleting ----

static bool is_reference_taken(struct stream_client *c, uint64_t stream, struct span reference)
{
    uint32_t at = 0;
    for (struct client_publisher *p; reference.len > 0 && (p = map_next(&c->publishers, &at, NULL, NULL));) {
        if (p->stream == stream && span_equal(p->reference, reference)) {
            return true;
        }
    }
    return false;
}

static void client_publisher_create(struct stream_client *c, uint64_t stream,
                                    const struct stream_command *command)
{
    static const struct stream_publisher_callbacks CALLBACKS = {on_confirmed, on_writable, on_ended};
    const struct span name = command->name, reference = command->reference;
    struct client_publisher *p = mem_alloc(sizeof(*p) + name.len + reference.len);
    *p = (struct client_publisher){.client = c, .stream = stream, .id = command->id};
    p->name = span_of(memcpy(p->texts, name.ptr, name.len), name.len);
    p->reference = span_of(memcpy(p->texts + name.len, reference.ptr, reference.len), reference.len);
    p->publisher = stream_publisher_open(c->server->config.streams, stream, reference, &CALLBACKS, p);
    uint32_t at = 0;
    for (struct client_publisher *other; (other = map_next(&c->publishers, &at, NULL, NULL));) {
        if (other->stream == stream) {
            other->shares_stream = p->shares_stream = true;
        }
    }
    map_put(&c->publishers, p->id, p);
    c->unavailable[p->id / 64] &= ~(UINT64_C(1) << p->id % 64);
    metrics_client(c->server->config.metrics, METRIC_PUBLISHERS, 1);
}

static void publisher_free(struct client_publisher *p)
{
    struct stream_client *c = p->client;
    map_remove(&c->publishers, p->id);
    stream_publisher_close(p->publisher);
    c->unconfirmed -= p->published - p->confirmed;
    metrics_client(c->server->config.metrics, METRIC_PUBLISHERS, -1);
    free(p);
    // The frame that waits may be one of this publisher, and is then answered with errors.
    if (c->wait == CLIENT_WAITS_FOR_CAPACITY || c->wait == CLIENT_WAITS_FOR_ALARM) {
        client_resume(c);
    }
}

void handle_declare_publisher(struct stream_client *c, const struct stream_command *command)
{
    if (session_service_alarms(c->session.service) & SESSION_ALARM_DISK) {
        log_info("connection %s: a publisher is refused because of the disk alarm", c->session.name);
        client_respond(c, STREAM_CODE_PRECONDITION_FAILED);
        return;
    }
    uint64_t stream;
    enum stream_code code;
    if (!client_find_stream(c, ACCESS_WRITE, command->name, &stream, &code)) {
        return;
    }
    // An id has eight bits, so the 257th publisher always finds its id taken.
    if (code != STREAM_CODE_ACCESS_REFUSED &&
        (command->reference.len > STREAM_REFERENCE_MAX || map_get(&c->publishers, command->id) ||
         is_reference_taken(c, stream, command->reference))) {
        code = STREAM_CODE_PRECONDITION_FAILED;
    }
    if (code == STREAM_CODE_OK && client_availability(c, stream) >= LACKS_MAJORITY) {
        code = STREAM_CODE_NOT_AVAILABLE;
    }
    if (code == STREAM_CODE_OK) {
        client_publisher_create(c, stream, command);
    }
    client_respond(c, code);
}

void handle_delete_publisher(struct stream_client *c, const struct stream_command *command)
{
    struct client_publisher *p = map_get(&c->publishers, command->id);
    client_respond(c, p ? STREAM_CODE_OK : STREAM_CODE_NO_PUBLISHER);
    if (p) {
        publisher_free(p);
    }
}

uint32_t publishers_drop(struct stream_client *c, uint64_t stream)
{
    uint32_t at = 0, count = 0;
    for (struct client_publisher *p; (p = map_next(&c->publishers, &at, NULL, NULL));) {
        if (stream == 0 || p->stream == stream) {
            publisher_free(p);
            count++;
        }
    }
    return count;
}

void publishers_check_access(struct stream_client *c)
{
    uint32_t at = 0;
    for (struct client_publisher *p; (p = map_next(&c->publishers, &at, NULL, NULL));) {
        if (!client_require(c, ACCESS_WRITE, "queue", p->name)) {
            session_note_withdrawn(&c->session, ACCESS_WRITE, "queue", p->name);
            client_drop_stream(c, p->stream, p->name);
        }
    }
}

void publishers_visit(struct stream_client *c, const struct stream_server_visitor *visitor, void *ctx)
{
    uint32_t at = 0;
    for (struct client_publisher *p; (p = map_next(&c->publishers, &at, NULL, NULL));) {
        visitor->publisher(ctx, &(struct stream_publisher_row){.session = &c->session,
                                                               .stream = p->name,
                                                               .reference = p->reference,
                                                               .id = p->id,
                                                               .published = p->published + p->errored,
                                                               .confirmed = p->confirmed,
                                                               .errored = p->errored});
    }
}

// ---- streams that are not available ----

static void on_abandoned(void *ctx, const uint64_t *ids, uint32_t count)
{
    const struct client_publisher *p = ctx;
    struct stream_client *c = p->client;
    struct buf *out = &c->conn.out;
    client_count_code(c, STREAM_CODE_NOT_AVAILABLE, count);
    for (uint32_t first = 0; first < count; first += IDS_PER_FRAME) {
        const uint32_t part = min_u32(count - first, IDS_PER_FRAME);
        const size_t at = stream_frame_begin(out, STREAM_KEY_PUBLISH_ERROR, 1);
        buf_u8(out, p->id);
        buf_u32be(out, part);
        for (uint32_t i = 0; i < part; i++) {
            buf_u64be(out, ids[first + i]);
            buf_u16be(out, STREAM_CODE_NOT_AVAILABLE);
        }
        client_send(c, at);
    }
}

// Frees `failed` and the other publishers of its stream.
static void drop_unavailable(struct client_publisher *failed)
{
    struct stream_client *c = failed->client;
    log_warning("connection %s: the stream '%s' is not available, so its messages are refused",
                c->session.name, escape_name(failed->name).text);
    uint32_t at = 0;
    for (struct client_publisher *p; (p = map_next(&c->publishers, &at, NULL, NULL));) {
        if (p->stream == failed->stream) {
            stream_publisher_abandon(p->publisher, on_abandoned);
            c->unavailable[p->id / 64] |= UINT64_C(1) << p->id % 64;
        }
    }
    client_drop_stream(c, failed->stream, failed->name);
}

void publishers_check_availability(struct stream_client *c, uint64_t now_ns)
{
    uint32_t at = 0;
    for (struct client_publisher *p; (p = map_next(&c->publishers, &at, NULL, NULL));) {
        const enum availability availability =
            p->published > p->confirmed ? client_availability(c, p->stream) : AVAILABLE;
        if (availability == AVAILABLE) {
            p->unavailable_ns = 0;
            continue;
        }
        p->unavailable_ns = p->unavailable_ns != 0 ? p->unavailable_ns : now_ns;
        if (availability == LACKS_REPLICAS || now_ns >= p->unavailable_ns + UNAVAILABLE_NS) {
            drop_unavailable(p);
        }
    }
}

// ---- publishing ----

// Answers the `count` messages at `r` with PublishError.
static void reject(struct stream_client *c, const struct stream_command *command, struct reader r,
                   uint32_t count, enum stream_code code)
{
    struct buf *out = &c->conn.out;
    client_count_code(c, code, count);
    while (count > 0) {
        const uint32_t part = count < IDS_PER_FRAME ? count : IDS_PER_FRAME;
        const size_t at = stream_frame_begin(out, STREAM_KEY_PUBLISH_ERROR, 1);
        buf_u8(out, command->id);
        buf_u32be(out, part);
        for (uint32_t i = 0; i < part; i++) {
            struct stream_wire_message m;
            stream_command_next_message(&r, command->version, &m);
            buf_u64be(out, m.publishing_id);
            buf_u16be(out, (uint16_t)code);
        }
        client_send(c, at);
        count -= part;
    }
}

// The broker never looks into a compressed sub-batch, so nothing in one can count as its own.
static void remove_internal(struct stream_wire_entry *e, struct buf *storage)
{
    if (!e->is_batch) {
        message_remove_internal(MESSAGE_PART_STREAM_ENTRY, &e->body, storage);
    } else if (e->compression == STREAM_COMPRESSION_NONE &&
               message_remove_internal(MESSAGE_PART_SUB_BATCH, &e->body, storage)) {
        e->uncompressed_bytes = (uint32_t)e->body.len;
    }
}

// Publishes messages from `r` on, up to the first invalid sub-batch. Returns how many.
static uint32_t publish_valid(struct client_publisher *p, const struct stream_command *command,
                              struct reader *r)
{
    const uint32_t batch_bytes_max = p->client->server->config.sub_batch_bytes_max;
    uint32_t count = 0;
    uint64_t records = 0;
    struct buf cleaned = {0};
    for (; count < command->messages.count; count++) {
        const size_t start = r->pos;
        struct stream_wire_message m;
        stream_command_next_message(r, command->version, &m);
        if (m.entry.is_batch && !stream_entry_batch_is_valid(&m.entry, batch_bytes_max)) {
            r->pos = start;
            break;
        }
        remove_internal(&m.entry, &cleaned);
        stream_publish(p->publisher,
                       &(struct stream_entry){.id = m.publishing_id,
                                              .body = m.entry.body,
                                              .filter = m.filter,
                                              .has_filter = m.has_filter,
                                              .is_batch = m.entry.is_batch,
                                              .compression = m.entry.compression,
                                              .records = m.entry.records,
                                              .uncompressed_bytes = m.entry.uncompressed_bytes});
        records += m.entry.records;
    }
    buf_deinit(&cleaned);
    if (records > count && p->client->session.admission) {  // A sub-batch was admitted as one message.
        admission_charge(p->client->session.admission, records - count, 0);
    }
    if (records > 0) {
        metrics_received(p->client->server->config.metrics, records, r->pos / records);
        metrics_client(p->client->server->config.metrics, METRIC_RECEIVED_CONFIRM, count);
        metrics_flow(p->client->server->config.metrics, QUEUE_STREAM, p->stream, METRIC_PUBLISH, records);
        history_vhost_count(p->client->session.history, METRIC_PUBLISH, records);
    }
    return count;
}

// If it returns false, the frame has been answered or the connection waits.
static bool may_publish(struct client_publisher *p, const struct stream_command *command,
                        struct offer_result *result)
{
    struct stream_client *c = p->client;
    const uint32_t count = command->messages.count;
    struct offer offer = {.bytes = command->messages.bytes.len, .can_be_refused = can_be_refused(p)};
    const enum offer_answer answer = connection_offer(&c->conn, count, is_full(p), &offer, result);
    if (answer == OFFER_REFUSED) {
        p->errored += count;
        reject(c, command, reader_of(command->messages.bytes), count, STREAM_CODE_PRECONDITION_FAILED);
    } else if (result->reason == OFFER_ALARM) {
        client_wait(c, CLIENT_WAITS_FOR_ALARM);
    } else if (result->reason == OFFER_FULL) {
        client_wait(c, CLIENT_WAITS_FOR_CAPACITY);
    }
    return answer == OFFER_SENT;
}

void handle_publish(struct stream_client *c, const struct stream_command *command)
{
    struct reader r = reader_of(command->messages.bytes);
    struct client_publisher *p = map_get(&c->publishers, command->id);
    // A back end does not announce that it has withdrawn a permission.
    if (p && grants_are_asked(c->session.user.grants) && !client_require(c, ACCESS_WRITE, "queue", p->name)) {
        if (c->wait == CLIENT_WAITS_FOR_ACCESS) {
            return;
        }
        client_drop_stream(c, p->stream, p->name);
        p = NULL;
    }
    if (p && p->published == p->confirmed && client_availability(c, p->stream) == LACKS_REPLICAS) {
        drop_unavailable(p);
        p = NULL;
    }
    if (!p) {
        const bool is_unavailable = c->unavailable[command->id / 64] >> command->id % 64 & 1;
        reject(c, command, r, command->messages.count,
               is_unavailable ? STREAM_CODE_NOT_AVAILABLE : STREAM_CODE_NO_PUBLISHER);
        return;
    }
    struct offer_result result;
    if (!may_publish(p, command, &result)) {
        return;
    }
    const uint32_t count = publish_valid(p, command, &r);
    if (p->shares_stream) {
        stream_publisher_flush(p->publisher);
    }
    p->published += count;
    c->unconfirmed += count;
    client_watch_streams(c);
    // The messages behind an invalid one are refused too. With deduplication, storing them would make the
    // refused one look like a duplicate when it is sent again.
    const uint32_t refused = command->messages.count - count;
    if (refused > 0 && p->errored == 0) {
        log_warning(
            "connection %s: publisher %u sent a sub-batch whose count, size or compression is not valid",
            c->session.name, p->id);
    }
    if (refused > 0 && result.paid.bytes > 0) {
        result.paid.bytes = reader_left(&r);
        connection_refund(&c->conn, refused, &result.paid);
    }
    p->errored += refused;
    reject(c, command, r, refused, STREAM_CODE_PRECONDITION_FAILED);
}
