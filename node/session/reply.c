// SPDX-License-Identifier: Apache-2.0
// Direct reply-to. Its packets are described with CourierHead in proto/cluster_carrier.proto.
#include "node/session/reply.h"
#include "node/base/log.h"
#include "node/base/reader.h"
#include "node/session/service.h"
#include "proto/pb_span.h"
#include <stdio.h>
#include <stdlib.h>

static const uint64_t PROBE_TIMEOUT_NS = 3000000000, DROP_LOG_NS = 10000000000;

struct address {
    uint32_t node;
    uint8_t worker;
    uint8_t key[REPLY_KEY_BYTES];
};

struct probe {
    uint64_t token;
    struct list link;  // replies.probes
    uint64_t deadline;
    void (*done)(void *ctx, bool exists);
    void *ctx;
};

void replies_init(struct replies *r)
{
    map_init_borrowed(&r->consumers);
    map_init_keyed(&r->probes_by_token);
    list_init(&r->probes);
}

// ---- addresses ----------------------------------------------------------------------------------

static int hex_value(uint8_t c)
{
    return c >= '0' && c <= '9' ? c - '0' : c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

static bool parse_address(struct span name, struct address *out)
{
    if (name.len != REPLY_ADDRESS_BYTES || !span_starts_with(name, REPLY_QUEUE ".")) {
        return false;
    }
    uint8_t bytes[5 + REPLY_KEY_BYTES];
    struct reader text = reader_of(span_of(name.ptr + sizeof(REPLY_QUEUE), 2 * sizeof(bytes)));
    for (size_t i = 0; i < sizeof(bytes); i++) {
        const int high = hex_value(reader_u8(&text)), low = hex_value(reader_u8(&text));
        if (high < 0 || low < 0) {
            return false;
        }
        bytes[i] = (uint8_t)(high << 4 | low);
    }
    struct reader r = reader_of(span_of(bytes, sizeof(bytes)));
    out->node = reader_u32be(&r);
    out->worker = reader_u8(&r);
    memcpy(out->key, bytes + r.pos, REPLY_KEY_BYTES);
    return true;
}

bool reply_is_address(struct span name)
{
    struct address a;
    return parse_address(name, &a);
}

void reply_consumer_add(struct reply_consumer *c)
{
    struct session_service *s = c->session->service;
    s->config.random(c->key, sizeof(c->key));
    size_t len = (size_t)snprintf(c->address, sizeof(c->address), REPLY_QUEUE ".%08x%02x",
                                  s->config.cluster.node_id, (uint8_t)s->config.cluster.worker);
    for (size_t i = 0; i < sizeof(c->key); i++) {
        len += (size_t)snprintf(c->address + len, sizeof(c->address) - len, "%02x", c->key[i]);
    }
    assert(len == REPLY_ADDRESS_BYTES);
    map_put_bytes(&s->replies.consumers, span_of(c->key, sizeof(c->key)), c);
}

void reply_consumer_remove(struct reply_consumer *c)
{
    const void *removed =
        map_remove_bytes(&c->session->service->replies.consumers, span_of(c->key, sizeof(c->key)));
    assert(removed == c);
}

// ---- sending ------------------------------------------------------------------------------------

static void note_drop(struct session_service *s, const char *why)
{
    const uint64_t now = clock_mono_ns(s->config.clock);
    s->replies.dropped++;
    if (now >= s->replies.log_at) {
        s->replies.log_at = now + DROP_LOG_NS;
        log_warning("a direct reply was dropped: %s (%llu so far on this worker)", why,
                    (unsigned long long)s->replies.dropped);
    }
}

static Cluster__CourierHead head_to(Cluster__CourierKind kind, const struct address *a, struct span vhost)
{
    Cluster__CourierHead head = CLUSTER__COURIER_HEAD__INIT;
    head.kind = kind;
    head.key = pb_of_span(span_of(a->key, sizeof(a->key)));
    head.vhost = pb_of_span(vhost);
    return head;
}

static bool is_repeated(const struct queue_publish *m, uint32_t at)
{
    for (uint32_t i = 0; i < at; i++) {
        if (span_equal(m->routing_keys[i], m->routing_keys[at])) {
            return true;
        }
    }
    return false;
}

void replies_send(struct session_service *s, struct span vhost, const struct queue_publish *m)
{
    for (uint32_t i = 0; i < m->routing_keys_count; i++) {
        struct address a;
        if (!parse_address(m->routing_keys[i], &a) || is_repeated(m, i)) {
            continue;
        }
        Cluster__CourierHead head = head_to(CLUSTER__COURIER_KIND__REPLY, &a, vhost);
        head.routing_key = pb_of_span(m->routing_keys[0]);
        head.properties_bytes = (uint32_t)m->header.len;
        struct buf payload = {0};
        buf_span_bytes(&payload, m->header);
        buf_span_bytes(&payload, m->body);
        if (!courier_send(s, a.node, a.worker, &head, &payload)) {
            note_drop(s, "its node is unknown, or too many replies are waiting");
        }
    }
}

void reply_probe(struct session *session, struct span address, void (*done)(void *ctx, bool exists),
                 void *ctx)
{
    struct session_service *s = session->service;
    struct probe *p = mem_alloc(sizeof(*p));
    *p = (struct probe){.token = ++s->replies.tokens,
                        .deadline = clock_mono_ns(s->config.clock) + PROBE_TIMEOUT_NS,
                        .done = done,
                        .ctx = ctx};
    map_put(&s->replies.probes_by_token, p->token, p);
    struct address a;
    if (parse_address(address, &a)) {
        Cluster__CourierHead head = head_to(CLUSTER__COURIER_KIND__PROBE, &a, session->vhost_name);
        head.asking_worker = s->config.cluster.worker;
        head.token = p->token;
        if (courier_send(s, a.node, a.worker, &head, &(struct buf){0})) {
            list_add_tail(&s->replies.probes, &p->link);
            return;
        }
    }
    p->deadline = 0;
    list_add_head(&s->replies.probes, &p->link);
}

// ---- receiving ----------------------------------------------------------------------------------

static void end_probe(struct replies *r, struct probe *p, bool exists)
{
    list_remove(&p->link);
    (void)map_remove(&r->probes_by_token, p->token);  // The value is `p`.
    p->done(p->ctx, exists);
    free(p);
}

// An address is of no use in another vhost.
static struct reply_consumer *find_consumer(struct session_service *s, const Cluster__CourierHead *head)
{
    struct reply_consumer *c = map_get_bytes(&s->replies.consumers, pb_span(head->key));
    return c && span_equal(c->session->vhost_name, pb_span(head->vhost)) ? c : NULL;
}

static void receive_reply(struct session_service *s, const Cluster__CourierHead *head, struct span payload)
{
    struct reply_consumer *c = find_consumer(s, head);
    struct reader r = reader_of(payload);
    struct queue_message m = {.exchange = span_str("")};
    m.routing_key = pb_span(head->routing_key);
    m.header = reader_span(&r, head->properties_bytes);
    m.body = reader_span(&r, reader_left(&r));
    if (c && !r.is_bad && !c->deliver(c, &m)) {
        note_drop(
            s,
            "the requester does not read, has no credit, or its frame_max is too small for the properties");
    }
}

static void receive_probe(struct session_service *s, uint32_t node, const Cluster__CourierHead *probe)
{
    Cluster__CourierHead answer = CLUSTER__COURIER_HEAD__INIT;
    answer.kind = CLUSTER__COURIER_KIND__PROBE_ANSWER;
    answer.token = probe->token;
    answer.exists = find_consumer(s, probe) != NULL;
    // Without an answer the probe times out.
    (void)courier_send(s, node, probe->asking_worker, &answer, &(struct buf){0});
}

void replies_receive(struct session_service *s, uint32_t node, const Cluster__CourierHead *head,
                     struct span payload)
{
    if (head->kind == CLUSTER__COURIER_KIND__REPLY) {
        receive_reply(s, head, payload);
    } else if (head->kind == CLUSTER__COURIER_KIND__PROBE) {
        receive_probe(s, node, head);
    } else if (head->kind == CLUSTER__COURIER_KIND__PROBE_ANSWER) {
        struct probe *p = map_get(&s->replies.probes_by_token, head->token);
        if (p) {
            end_probe(&s->replies, p, head->exists != 0);
        }
    }
}

uint64_t replies_next(const struct replies *r)
{
    return list_is_empty(&r->probes) ? UINT64_MAX : list_entry(r->probes.next, struct probe, link)->deadline;
}

void replies_expire(struct replies *r, uint64_t now)
{
    while (!list_is_empty(&r->probes) && replies_next(r) <= now) {
        end_probe(r, list_entry(list_pop(&r->probes), struct probe, link), false);
    }
}

void replies_deinit(struct replies *r)
{
    assert(map_count(&r->consumers) == 0);
    replies_expire(r, UINT64_MAX);
    map_deinit(&r->consumers);
    map_deinit(&r->probes_by_token);
}
