// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/messages/mover.h"
#include "node/base/escape.h"
#include "node/base/metrics.h"
#include "node/broker/access/users.h"
#include "node/broker/routing/exchanges.h"
#include "node/broker/vhosts.h"
#include "node/mgmt/listed_name.h"
#include "node/mgmt/messages/appender.h"
#include "proto/amqp09/table.h"
#include <stdio.h>
#include <stdlib.h>

enum { TEXT_BYTES = sizeof(struct escaped_name) + 100 };

struct destination {
    uint64_t group;  // First: the key.
    struct mover *mover;
    struct appender *appender;
    struct escaped_name name;
    uint64_t taken;  // So many outcomes have been collected.
    struct buf ids;  // Of the copies behind them.
};

struct mover {
    struct mover_config config;
    struct map destinations;
    uint32_t waiting;                // Destinations that await an outcome.
    struct buf header, annotations;  // Scratch.
    struct replay_buffers copy;
    char skip_reason[TEXT_BYTES], failure[TEXT_BYTES];
};

static void note(char text[TEXT_BYTES], const struct escaped_name *queue, const char *what)
{
    if (text[0] == '\0') {
        snprintf(text, TEXT_BYTES, "queue '%s' %s", queue->text, what);
    }
}

static void note_failure(struct destination *d)
{
    static const char *const failures[] = {[APPEND_REFUSED] = "refused a message; it may be full or down",
                                           [APPEND_DELETED] = "was deleted",
                                           [APPEND_UNREACHABLE] = "cannot be reached"};
    const enum append_end end = appender_result(d->appender).end;
    if (end != APPEND_CONFIRMED) {
        note(d->mover->failure, &d->name, failures[end]);
    }
}

static void on_idle(void *ctx)
{
    struct destination *d = ctx;
    struct mover *m = d->mover;
    note_failure(d);
    if (--m->waiting == 0) {
        m->config.idle(m->config.ctx);
    }
}

static struct broker_vhost *vhost_of(const struct mover *m)
{
    return broker_vhost_find(m->config.broker, span_str(m->config.vhost));
}

static struct destination *destination_of(struct mover *m, const struct broker_queue *q)
{
    struct destination *d = map_get(&m->destinations, q->target->group);
    if (d) {
        return d;
    }
    d = mem_alloc(sizeof(*d));
    *d = (struct destination){.group = q->target->group, .mover = m, .name = escape_name(q->name)};
    d->appender = appender_open(m->config.queues, q->target);
    appender_on_idle(d->appender, on_idle, d);
    map_put(&m->destinations, d->group, d);
    return d;
}

// Returns false if the queue has gone, which mover_failure reports.
static bool append(struct mover *m, const struct broker_queue *q, struct queue_publish *p, uint64_t id)
{
    struct destination *d = destination_of(m, q);
    if (appender_has_ended(d->appender)) {
        return false;
    }
    p->is_retried = true;  // A message that the target refuses stays in the source.
    m->waiting += !appender_is_waiting(d->appender);
    appender_message(d->appender, p);
    metrics_queue_flow(d->group, METRIC_PUBLISH, 1);
    buf_u64(&d->ids, id);
    return true;
}

// The most recent entry of the x-death array in a table.
static bool find_death(struct span table, struct span *death)
{
    struct table_value deaths, entry;
    if (!table_find(table, "x-death", &deaths) || deaths.type != TABLE_ARRAY) {
        return false;
    }
    struct table_reader entries = array_reader_of(deaths.bytes);
    if (!table_next(&entries, NULL, &entry) || entry.type != TABLE_TABLE) {
        return false;
    }
    *death = entry.bytes;
    return true;
}

// Gives the message the exchange and the routing key that it had when it died. `key` must live as long as
// `p`.
static void revive(struct span death, struct queue_publish *p, struct span *key)
{
    struct span exchange;
    struct table_value keys, first;
    if (table_find_string(death, "exchange", &exchange) && exchange.len <= UINT8_MAX) {
        p->exchange = exchange;
    }
    if (table_find(death, "routing-keys", &keys) && keys.type == TABLE_ARRAY) {
        struct table_reader entries = array_reader_of(keys.bytes);
        if (table_next(&entries, NULL, &first) && first.type == TABLE_STRING &&
            first.bytes.len <= UINT8_MAX) {
            *key = first.bytes;
            p->routing_keys = key;
            p->routing_keys_count = 1;
            p->bcc = NULL;
        }
    }
}

// A publisher writes the header as it likes, and consumers and shovels believe a message's exchange and key.
static bool may_claim_origin(const struct mover *m, const struct queue_publish *p)
{
    if (!m->config.header_user || p->exchange.len == 0) {
        return true;
    }
    struct broker *b = m->config.broker;
    struct broker_vhost *v = vhost_of(m);
    const struct broker_caller user = {.name = span_str(m->config.header_user)};
    if (!v || user.name.len == 0 ||
        !broker_allowed(b, user, v, ACCESS_WRITE, SUBJECT_EXCHANGE, p->exchange)) {
        return false;
    }
    const struct broker_exchange *x = broker_exchange_find(v, p->exchange);
    return !x || x->type != EXCHANGE_TOPIC ||
           broker_topic_allowed(b, user, v, ACCESS_WRITE, p->exchange, p->routing_keys[0]);
}

// Returns false, for a message that stays.
static bool skip(struct mover *m, const struct queue_scanned *message, const char *why)
{
    if (m->skip_reason[0] == '\0') {
        snprintf(m->skip_reason, TEXT_BYTES, "message %llu %s", (unsigned long long)message->id, why);
    }
    return false;
}

bool mover_send(struct mover *m, const struct queue_scanned *message)
{
    struct queue_publish p = queue_publish_of(&message->message);
    // What the source had on disk must be on the target's disk before the source lets go of it.
    p.is_persistent |= !message->is_transient;
    struct span name = span_str(m->config.target ? m->config.target : ""), headers = {0}, death, key,
                expiration;
    if (message_find_expiration(p.header, &expiration)) {
        p.expiry_ms = message->ttl_ms;
    }
    if (!m->config.target) {
        headers = message_headers_of(p.header);
        const bool is_recorded = find_death(p.annotations, &death);
        if (!(is_recorded || (m->config.trusts_headers && find_death(headers, &death))) ||
            !table_find_string(death, "queue", &name)) {
            return skip(m, message, "was not dead-lettered by this cluster");
        }
        revive(death, &p, &key);
        if (!is_recorded && !may_claim_origin(m, &p)) {
            return skip(m, message,
                        "names an exchange or a key in x-death with which the user may not publish");
        }
    }
    if (!m->config.target || p.annotations.len > 0) {
        m->header.len = m->annotations.len = 0;
        message_record_move(&message->message, &m->header, &m->annotations);
        p.header = buf_span(&m->header);
        p.annotations = p.annotations.len > 0 ? buf_span(&m->annotations) : p.annotations;
    }
    struct broker_vhost *v = vhost_of(m);
    const struct broker_queue *q = v ? broker_queue_find(v, name) : NULL;
    if (!q || q->target->group == m->config.source_group) {
        const struct escaped_name shown = escape_name(name);
        note(m->skip_reason, &shown, q ? "is the queue that holds the message" : "does not exist");
        return false;
    }
    return append(m, q, &p, message->id);
}

bool mover_replay(struct mover *m, const struct queue_scanned *message)
{
    struct stored_message copy = message->message;
    if (!replay_copy(&copy, &m->config.replay, &m->copy)) {
        snprintf(m->skip_reason, TEXT_BYTES, "the properties of a message are larger than frame_max");
        return false;
    }
    struct queue_publish p = queue_publish_of(&copy);
    p.is_persistent |= !message->is_transient;
    p.expiry_ms = replay_ttl_ms(copy.header);
    const struct span name = m->config.target ? span_str(m->config.target) : m->config.replay.queue;
    struct broker_vhost *v = vhost_of(m);
    const struct broker_queue *q = v ? listed_queue(v, name) : NULL;
    if (q && message->due_ms != 0 && queue_type_traits(q->type)->has_delays) {
        p.is_timed = true;
        p.delay_ms = message->due_ms;
    }
    if (q) {
        append(m, q, &p, message->id);
    } else {
        const struct escaped_name shown = escape_name(name);
        note(m->failure, &shown, "was deleted");
    }
    return true;
}

bool mover_is_idle(const struct mover *m)
{
    return m->waiting == 0;
}

void mover_take_confirmed(struct mover *m, struct buf *ids)
{
    uint32_t pos = 0;
    for (struct destination *d; (d = map_next(&m->destinations, &pos, NULL, NULL));) {
        const struct span confirmed = appender_result(d->appender).confirmed;
        const size_t count = confirmed.len - d->taken;
        for (size_t i = 0; i < count; i++) {
            if (confirmed.ptr[d->taken + i]) {
                buf_bytes(ids, d->ids.ptr + i * sizeof(uint64_t), sizeof(uint64_t));
            }
        }
        buf_consume(&d->ids, count * sizeof(uint64_t));
        d->taken += count;
    }
}

const char *mover_skip_reason(const struct mover *m)
{
    return m->skip_reason;
}

const char *mover_failure(struct mover *m)
{
    uint32_t pos = 0;
    for (struct destination *d; (d = map_next(&m->destinations, &pos, NULL, NULL));) {
        note_failure(d);
        if (appender_is_waiting(d->appender)) {
            note(m->failure, &d->name, "did not confirm in time, and may still get copies");
        }
    }
    return m->failure;
}

struct mover *mover_create(const struct mover_config *config)
{
    struct mover *m = mem_zalloc(sizeof(*m));
    m->config = *config;
    map_init_keyed(&m->destinations);
    return m;
}

void mover_destroy(struct mover *m)
{
    uint32_t pos = 0;
    for (struct destination *d; (d = map_next(&m->destinations, &pos, NULL, NULL));) {
        appender_close(d->appender);
        buf_deinit(&d->ids);
        free(d);
    }
    map_deinit(&m->destinations);
    buf_deinit(&m->header);
    buf_deinit(&m->annotations);
    replay_buffers_deinit(&m->copy);
    free(m);
}
