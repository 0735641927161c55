// SPDX-License-Identifier: Apache-2.0
// peek: a ready message of a quorum queue by its position, which stays where it is (operator-plane §1.5). Keys as RabbitMQ
// 4.3.6 has them.
//
// Only the leader's state is that of the queue, so it is looked for and asked; if it has lost the lead meanwhile, the next
// one. The message is read where it lies: in memory, or in the log's files on the cold thread.
#include "node/base/mem.h"
#include "node/mgmt/operation.h"
#include "node/queue/fifo/queue_command.h"
#include "proto/amqp09/content.h"
#include <stdio.h>
#include <stdlib.h>

enum { PEEK_TIMEOUT_MS = 9000, NODE_TIMEOUT_MS = 5000, AGAIN_MS = 50, PAYLOAD_MAX = 64 };
#define NS_PER_MS UINT64_C(1000000)

static const char payload_name[] = "payload (max 64 bytes)";

// ---- what is shown -----------------------------------------------------------------------------------------------

static void put_text(json_t *o, const struct content_properties *p, uint16_t flag, const char *name, struct span value)
{
    if (p->flags & flag) {
        json_object_set_new(o, name, json_span(value));
    }
}

static void put_properties(json_t *o, const struct content_properties *p)
{
    put_text(o, p, PROPERTY_CONTENT_TYPE, "content_type", p->content_type);
    put_text(o, p, PROPERTY_CONTENT_ENCODING, "content_encoding", p->content_encoding);
    if (p->flags & PROPERTY_DELIVERY_MODE) {
        json_object_set_new(o, "delivery_mode", json_integer(p->delivery_mode));
    }
    if (p->flags & PROPERTY_PRIORITY) {
        json_object_set_new(o, "priority", json_integer(p->priority));
    }
    put_text(o, p, PROPERTY_CORRELATION_ID, "correlation_id", p->correlation_id);
    put_text(o, p, PROPERTY_REPLY_TO, "reply_to", p->reply_to);
    put_text(o, p, PROPERTY_EXPIRATION, "expiration", p->expiration);
    put_text(o, p, PROPERTY_MESSAGE_ID, "message_id", p->message_id);
    if (p->flags & PROPERTY_TIMESTAMP) {
        json_object_set_new(o, "timestamp", json_integer((json_int_t)p->timestamp));
    }
    put_text(o, p, PROPERTY_TYPE, "type", p->type);
    put_text(o, p, PROPERTY_USER_ID, "user_id", p->user_id);
    put_text(o, p, PROPERTY_APP_ID, "app_id", p->app_id);
    put_text(o, p, PROPERTY_CLUSTER_ID, "cluster_id", p->cluster_id);
}

static struct span payload_start(const struct queue_message *m)
{
    return span_of(m->body.ptr, m->body.len < PAYLOAD_MAX ? m->body.len : PAYLOAD_MAX);
}

// For people: bytes that are no text are numbers. In JSON they are base64.
static json_t *payload_shown(struct span start)
{
    json_t *text = json_stringn(start.len > 0 ? (const char *)start.ptr : "", start.len);
    if (!text) {
        struct buf b = {0};
        for (size_t i = 0; i < start.len; i++) {
            buf_printf(&b, "%s%u", i ? "," : "<<", start.ptr[i]);
        }
        buf_printf(&b, ">>");
        text = json_span(buf_span(&b));
        buf_deinit(&b);
    }
    return text;
}

static json_t *keys_json(struct span payload)
{
    json_t *array = json_array();
    struct reader keys = queue_message_keys(payload);
    struct span key;
    while (queue_message_key_next(&keys, &key)) {
        json_array_append_new(array, json_span(key));
    }
    return array;
}

static json_t *message_json(const struct queue_message *m, struct span payload, uint32_t delivery_count)
{
    struct content_properties p;
    json_t *o = json_object();
    if (content_properties_read(m->header, &p) != RC_OK) {
        p = (struct content_properties){0};
    }
    put_properties(o, &p);
    json_object_set_new(o, "routing_keys", keys_json(payload));
    json_object_set_new(o, "exchange", json_span(m->exchange));
    json_object_set_new(o, payload_name, json_span(payload_start(m)));
    json_t *headers = json_table(p.headers), *entry;
    size_t i;
    json_array_foreach(headers, i, entry)
    {
        struct buf name = {0};
        buf_printf(&name, "header.%s", json_string_value(json_array_get(entry, 0)));
        buf_u8(&name, 0);
        json_object_set(o, (const char *)name.ptr, json_array_get(entry, 2));
        buf_deinit(&name);
    }
    json_decref(headers);
    json_object_set_new(o, "header.x-delivery-count", json_integer(delivery_count));
    return o;
}

// ---- the leader's side -------------------------------------------------------------------------------------------

struct look {
    struct mgmt_request *request;
    struct mgmt *mgmt;
    uint64_t group, position;
    uint32_t worker;
    struct queue_peek found;
    struct glog_read read;
    enum rc rc;
    json_t *message, *shown;  // `shown`: its payload.
};

static void look_answer(void *arg)
{
    struct look *l = arg;
    if (l->message) {
        mgmt_object(l->request, json_pack("{s:o, s:o}", "message", l->message, "shown", l->shown));
    } else {
        mgmt_object(l->request, json_pack("{s:b, s:s}", "is_elsewhere", l->rc == RC_NOT_LEADER, "error",
                                         l->rc == RC_NOT_FOUND ? "Target queue does not have a message at that position"
                                                               : rc_text(l->rc)));
    }
    free(l);
}

// On its worker. The message is told before the bytes go.
static void look_end(struct look *l, enum rc rc, struct span payload)
{
    struct queue_message m;
    l->rc = rc == RC_OK ? queue_message_decode(payload, &m) : rc;
    if (l->rc == RC_OK) {
        l->message = message_json(&m, payload, l->found.delivery_count);
        l->shown = payload_shown(payload_start(&m));
    }
    l->mgmt->config.post(l->mgmt->config.ctx, 0, look_answer, l);
}

static void on_read(struct glog_read *read)
{
    struct look *l = read->owner;
    struct record_disk head;
    uint64_t size;
    struct buf owned = read->bytes;  // `l` goes with its end.
    const struct span bytes = buf_span(&owned);
    enum rc rc = read->read_count == 0 ? read->rc == RC_OK ? RC_NOT_FOUND : read->rc : record_peek(bytes, &head, &size);
    rc = rc == RC_OK && (head.flags & RECORD_FLAG_DAMAGED) ? RC_CORRUPT : rc;
    look_end(l, rc, rc == RC_OK ? span_of(bytes.ptr + RECORD_HEADER_BYTES, head.len) : bytes);
    buf_deinit(&owned);
}

static void look(void *arg)
{
    struct look *l = arg;
    const struct mgmt_config *c = &l->mgmt->config;
    struct queue_service *queues = c->queues(c->ctx, l->worker);
    struct entry e = {0};
    enum rc rc = queue_replica_peek(queues, l->group, l->position, &l->found);
    if (rc == RC_OK) {
        struct group *g = queue_replica_group(queues, l->group);
        rc = group_entry(g, l->found.index, &e);
        if (rc == RC_COLD) {
            l->read = (struct glog_read){.group = l->group,
                                         .indexes = &l->found.index,
                                         .indexes_count = 1,
                                         .bytes_max = 1,
                                         .done = on_read,
                                         .owner = l};
            group_entry_read(g, &l->read);
            return;
        }
    }
    look_end(l, rc, e.payload);
}

static void verb_local_peek(struct mgmt_request *r)
{
    const struct mgmt_config *c = &r->mgmt->config;
    struct look *l = mem_zalloc(sizeof(*l));
    l->request = r;
    l->mgmt = r->mgmt;
    l->group = strtoull(request_arg(r, 0), NULL, 10);
    l->position = strtoull(request_arg(r, 1), NULL, 10);
    l->worker = c->worker_of(c->ctx, l->group);
    c->post(c->ctx, l->worker, look, l);
}

// ---- the asking side ---------------------------------------------------------------------------------------------

struct peek {
    struct mgmt_request *request;
    struct queue_target target;
    uint64_t deadline_ns;
    struct mgmt_timer timer;
};

static void find_leader(void *arg);

static void on_looked(void *ctx, json_t *answer)
{
    struct peek *p = ctx;
    struct mgmt_request *r = p->request;
    json_t *o = json_object_get(answer, "object"), *message = json_object_get(o, "message");
    const char *error = json_string_value(json_object_get(o, "error"));
    if (!message && (!o || json_is_true(json_object_get(o, "is_elsewhere"))) && host_now(r->mgmt->config.host) < p->deadline_ns) {
        mgmt_after(r->mgmt, AGAIN_MS, find_leader, p, &p->timer);
    } else if (message) {
        json_t *rows = json_array(), *v;
        const char *key;
        json_object_foreach(message, key, v)
        {
            json_array_append_new(rows, json_pack("[s, O]", key, strcmp(key, payload_name) == 0 ? json_object_get(o, "shown") : v));
        }
        mgmt_answer(r, json_pack("{s:i, s:[s, s], s:o, s:{s:O, s:s}}", "exit", EXIT_OK, "columns", "keys", "values", "rows", rows,
                                "object", "message", message, "result", "ok"));
        free(p);
    } else {
        mgmt_error(r, EXIT_UNAVAILABLE, "%s", error ? error : "the queue's leader did not answer");
        free(p);
    }
    json_decref(answer);
}

static void on_leader(void *ctx, enum rc rc, const struct queue_info *info)
{
    struct peek *p = ctx;
    struct mgmt *c = p->request->mgmt;
    if (rc != RC_OK) {
        mgmt_error(p->request, EXIT_UNAVAILABLE, "%s",
                  rc == RC_NOT_FOUND ? "the queue was deleted" : "the queue has no leader: too few of its members are up");
        free(p);
        return;
    }
    char group[32];
    snprintf(group, sizeof(group), "%llu", (unsigned long long)p->target.group);
    json_t *request = json_pack("{s:s, s:[s, s], s:{}}", "verb", "local_peek", "args", group, request_arg(p->request, 1), "options");
    if (info->leader_node == c->config.node_id) {
        mgmt_run(c, request, on_looked, p);
        json_decref(request);
    } else {
        mgmt_ask(c, info->leader_node, request, NODE_TIMEOUT_MS, on_looked, p);
    }
}

static void find_leader(void *arg)
{
    struct peek *p = arg;
    const uint64_t now = host_now(p->request->mgmt->config.host);
    const uint64_t left = p->deadline_ns > now ? (p->deadline_ns - now) / NS_PER_MS : 0;
    queue_info_get(p->request->mgmt->queues, &p->target, (uint32_t)left, on_leader, p);
}

static void verb_peek(struct mgmt_request *r)
{
    const char *position = request_arg(r, 1);
    const size_t digits = strspn(position, "0123456789");
    if (position[digits] != '\0' || digits > 18 || strtoull(position, NULL, 10) == 0) {
        mgmt_error(r, EXIT_USAGE, "Error (argument validation): \"position value must be a positive integer\"");
        return;
    }
    char banner[700];
    snprintf(banner, sizeof(banner), "Peeking at quorum queue %s at position %s on node %s ...", request_arg(r, 0), position,
             r->mgmt->config.node_name);
    request_banner(r, banner);
    const struct broker_queue *q = request_quorum_queue(r, "Cannot peek into a classic queue");
    if (q) {
        struct peek *p = mem_zalloc(sizeof(*p));
        p->request = r;
        p->deadline_ns = host_now(r->mgmt->config.host) + PEEK_TIMEOUT_MS * NS_PER_MS;
        queue_target_copy(&p->target, q->target);
        find_leader(p);
    }
}

static const struct mgmt_op ops[] = {
    {.name = "peek",
     .run = verb_peek,
     .usage = "QUEUE POSITION",
     .help = "Shows a ready message of a quorum queue without taking it. Position 1 is the next to be "
             "delivered."},
    {.name = "local_peek", .run = verb_local_peek, .usage = "GROUP POSITION", .flags = MGMT_INTERNAL},
};
MGMT_SUBJECT(mgmt_peek_ops, "Queues", ops);
