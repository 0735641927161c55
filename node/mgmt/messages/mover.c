// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/messages/mover.h"
#include "node/base/escape.h"
#include "node/broker/vhosts.h"
#include "proto/amqp09/content.h"
#include "proto/amqp09/table.h"
#include <stdio.h>
#include <stdlib.h>

enum { TEXT_BYTES = sizeof(struct escaped_name) + 100 };

struct destination {
    uint64_t group;  // First: the key.
    struct mover *mover;
    struct queue_session *session;  // NULL once it has ended.
    struct escaped_name name;
    uint64_t settled;  // The last publish that has an outcome.
    struct buf ids;    // Of the publishes behind it.
};

struct mover {
    struct mover_config config;
    struct map destinations;
    uint64_t waiting;  // Copies without an outcome.
    struct buf confirmed;
    struct buf header, annotations;  // Scratch.
    char skip_reason[TEXT_BYTES], failure[TEXT_BYTES];
};

static void note(char text[TEXT_BYTES], const struct escaped_name *queue, const char *what)
{
    if (text[0] == '\0') {
        snprintf(text, TEXT_BYTES, "queue '%s' %s", queue->text, what);
    }
}

static void count_outcomes(struct destination *d, uint64_t count)
{
    struct mover *m = d->mover;
    buf_consume(&d->ids, count * sizeof(uint64_t));
    m->waiting -= count;
    if (count > 0 && m->waiting == 0) {
        m->config.idle(m->config.ctx);
    }
}

static void on_settled(void *ctx, struct queue_session *session, uint64_t through, const uint64_t *rejected,
                       uint32_t rejected_count)
{
    (void)session;
    struct destination *d = ctx;
    const uint64_t count = through - d->settled;
    for (uint64_t i = 0, next = 0; i < count; i++) {
        if (next < rejected_count && rejected[next] == d->settled + 1 + i) {
            next++;
            note(d->mover->failure, &d->name, "refused a message; it may be full or down");
        } else {
            buf_bytes(&d->mover->confirmed, d->ids.ptr + i * sizeof(uint64_t), sizeof(uint64_t));
        }
    }
    d->settled = through;
    count_outcomes(d, count);
}

static void on_ended(void *ctx, struct queue_session *session, bool is_deleted)
{
    struct destination *d = ctx;
    note(d->mover->failure, &d->name, is_deleted ? "was deleted" : "cannot be reached");
    queue_session_close(session);
    d->session = NULL;
    count_outcomes(d, d->ids.len / sizeof(uint64_t));
}

// Returns NULL after noting why the queue cannot take messages.
static struct destination *destination_of(struct mover *m, struct span name)
{
    static const struct queue_callbacks callbacks = {.settled = on_settled, .ended = on_ended};
    struct broker_vhost *v = broker_vhost_find(m->config.broker, span_str(m->config.vhost));
    const struct broker_queue *q = v ? broker_queue_find(v, name) : NULL;
    struct destination *d = q ? map_get(&m->destinations, q->target->group) : NULL;
    if (d) {
        return d->session ? d : NULL;
    }
    const struct escaped_name shown = escape_name(name);
    if (!q || q->target->group == m->config.source_group) {
        note(m->skip_reason, &shown, q ? "is the queue that holds the message" : "does not exist");
        return NULL;
    }
    d = mem_alloc(sizeof(*d));
    *d = (struct destination){.group = q->target->group, .mover = m, .name = shown};
    d->session = queue_session_open(m->config.queues, q->target, &callbacks, d);
    map_put(&m->destinations, d->group, d);
    return d;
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

bool mover_send(struct mover *m, const struct queue_scanned *message)
{
    struct queue_publish p = queue_publish_of(&message->message);
    // What the source had on disk must be on the target's disk before the source lets go of it.
    p.is_persistent |= !message->is_transient;
    struct span name = span_str(m->config.target ? m->config.target : ""), headers = {0}, death, key,
                expiration;
    if (content_find_expiration(p.header, &expiration)) {
        p.expiry_ms = message->ttl_ms;
    }
    if (!m->config.target) {
        (void)content_find_headers(p.header, &headers);  // Without the property the table stays empty.
        if (!(find_death(p.annotations, &death) ||
              (m->config.trusts_headers && find_death(headers, &death))) ||
            !table_find_string(death, "queue", &name)) {
            if (m->skip_reason[0] == '\0') {
                snprintf(m->skip_reason, TEXT_BYTES, "message %llu was not dead-lettered by this cluster",
                         (unsigned long long)message->id);
            }
            return false;
        }
        revive(death, &p, &key);
    }
    if (!m->config.target || p.annotations.len > 0) {
        m->header.len = m->annotations.len = 0;
        message_record_move(&message->message, &m->header, &m->annotations);
        p.header = buf_span(&m->header);
        p.annotations = p.annotations.len > 0 ? buf_span(&m->annotations) : p.annotations;
    }
    p.is_retried = true;  // A message that the target refuses stays in the source.
    struct destination *d = destination_of(m, name);
    if (d) {
        queue_session_publish(d->session, &p);
        buf_u64(&d->ids, message->id);
        m->waiting++;
    }
    return d != NULL;
}

bool mover_is_idle(const struct mover *m)
{
    return m->waiting == 0;
}

void mover_take_confirmed(struct mover *m, struct buf *ids)
{
    buf_span_bytes(ids, buf_span(&m->confirmed));
    m->confirmed.len = 0;
}

const char *mover_skip_reason(const struct mover *m)
{
    return m->skip_reason;
}

const char *mover_failure(struct mover *m)
{
    uint32_t pos = 0;
    for (struct destination *d; m->waiting > 0 && (d = map_next(&m->destinations, &pos, NULL, NULL));) {
        if (d->ids.len > 0) {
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
        if (d->session) {
            queue_session_close(d->session);
        }
        buf_deinit(&d->ids);
        free(d);
    }
    map_deinit(&m->destinations);
    buf_deinit(&m->confirmed);
    buf_deinit(&m->header);
    buf_deinit(&m->annotations);
    free(m);
}
