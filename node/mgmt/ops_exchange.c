// SPDX-License-Identifier: Apache-2.0
// Lists of what exists (operator-plane §1.3). What other nodes know (connections, consumers) is asked there and joined;
// a node that does not answer is left out and named in a warning.
#include "node/base/mem.h"
#include "node/mgmt/listing.h"
#include "node/mgmt/parse.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { INFO_TIMEOUT_MS = 1000, INFO_WINDOW = 64, NODE_TIMEOUT_MS = 5000 };

static char *banner_for(struct mgmt_request *r, const char *what)
{
    static char text[400];
    snprintf(text, sizeof(text), "Listing %s for vhost %s ...", what, request_option(r, "vhost", "/"));
    return text;
}

// ---- queues ------------------------------------------------------------------------------------------------------

// Counts come from each queue's leader, a bounded number at a time; without an answer in time from what the local
// replica knows, so that a minority still lists.
struct queue_rows {
    struct mgmt_request *request;
    json_t *columns;
    json_t *objects;   // One a queue, in order: while it is asked an object, then its row. Null: not yet, or
                       // it was deleted.
    struct queue_target *targets;
    struct span *names;  // Owned copies.
    size_t count, next, done, in_flight;
    bool is_pumping;
};
struct queue_row {
    struct queue_rows *all;
    size_t at;
    enum rc rc;  // What the leader said.
    struct queue_info info;
};

static const char queue_columns[] =
    "name durable auto_delete arguments policy pid owner_pid exclusive messages_ready "
    "messages_unacknowledged messages message_bytes message_bytes_ready message_bytes_unacknowledged "
    "consumers state type leader members online vhost operator_policy effective_policy_definition "
    "exclusive_consumer_pid exclusive_consumer_tag messages_ready_ram messages_unacknowledged_ram "
    "messages_ram messages_persistent message_bytes_ram message_bytes_persistent head_message_timestamp "
    "disk_reads disk_writes consumer_utilisation consumer_capacity memory";

// Columns of RabbitMQ's that say nothing of a quorum queue, there neither.
static void put_empty_columns(json_t *o)
{
    static const char *const empty[] = {"operator_policy",
                                        "exclusive_consumer_pid",
                                        "exclusive_consumer_tag",
                                        "messages_ready_ram",
                                        "messages_unacknowledged_ram",
                                        "messages_persistent",
                                        "message_bytes_persistent",
                                        "head_message_timestamp",
                                        "disk_reads",
                                        "disk_writes",
                                        "consumer_utilisation",
                                        "consumer_capacity"};
    for (size_t i = 0; i < sizeof(empty) / sizeof(empty[0]); i++) {
        json_object_set_new(o, empty[i], json_string(""));
    }
    json_object_set_new(o, "effective_policy_definition", json_object());
    json_object_set_new(o, "messages_ram", json_integer(0));
    json_object_set_new(o, "message_bytes_ram", json_integer(0));
    json_object_set_new(o, "memory", json_integer(0));
}

// Objects are made a few at a time: a hundred thousand at once would keep the worker from its sockets for a second.
static void add_queue(void *ctx, const struct broker_queue *q)
{
    struct queue_rows *a = ctx;
    json_array_append_new(a->objects, json_null());
    a->names = mem_realloc(a->names, (a->count + 1) * sizeof(*a->names));
    a->names[a->count] = span_of(mem_strndup(q->name.ptr, q->name.len), q->name.len);
    a->targets = mem_realloc(a->targets, (a->count + 1) * sizeof(*a->targets));
    queue_target_copy(&a->targets[a->count++], q->target);
}

static json_t *queue_object(struct queue_rows *a, const struct broker_queue *q)
{
    json_t *o = json_pack("{s:o, s:b, s:b, s:o, s:s, s:b, s:s, s:s, s:s, s:s}", "name", json_span(q->name),
                          "durable", q->is_durable, "auto_delete", 0, "arguments", json_table(q->arguments),
                          "policy", "", "exclusive", 0, "owner_pid", "", "vhost",
                          request_option(a->request, "vhost", "/"), "state", "running", "type",
                          q->type == QUEUE_QUORUM    ? "quorum"
                          : q->type == QUEUE_CLASSIC ? "classic"
                                                     : "stream");
    put_empty_columns(o);
    return o;
}

static void finish_queues(struct queue_rows *a)
{
    json_t *rows = json_array();
    for (size_t i = 0; i < a->count; i++) {
        json_t *row = json_array_get(a->objects, i);
        if (!json_is_null(row)) {
            json_array_append(rows, row);
        }
        free((void *)(uintptr_t)a->names[i].ptr);
    }
    free(a->names);
    json_decref(a->objects);
    free(a->targets);
    mgmt_list(a->request, banner_for(a->request, "queues"), a->columns, rows);
    free(a);
}

static void put_members(struct mgmt *c, const struct queue_target *t, uint32_t leader_node, json_t *o)
{
    json_t *members = json_array(), *online = json_array();
    for (uint32_t i = 0; i < t->members_count; i++) {
        uint32_t node = t->members[i].node_id;
        const char *name = node_name_of(c, node);
        if (!broker_node_by_id(c->broker, node)) {
            continue;  // A place that waits for another node.
        }
        json_array_append_new(members, json_string(name));
        if (node == c->config.node_id || host_node_is_alive(c->config.host, node)) {
            json_array_append_new(online, json_string(name));
        }
    }
    json_object_set_new(o, "members", members);
    json_object_set_new(o, "online", online);
    json_object_set_new(o, "leader", json_string(leader_node ? node_name_of(c, leader_node) : ""));
    json_object_set_new(o, "pid", json_string(leader_node ? node_name_of(c, leader_node) : ""));
}

static void pump_queues(struct queue_rows *a);

static void on_queue_looked(void *ctx, const struct mgmt_replica *p)
{
    struct queue_row *row = ctx;
    struct queue_rows *a = row->all;
    json_t *o = json_array_get(a->objects, row->at);
    const struct queue_info *n = row->rc != RC_OK && p->is_here ? &p->info : &row->info;
    const uint32_t leader = row->rc == RC_OK ? row->info.leader_node : p->is_here ? p->status.leader_node : 0;
    json_object_set_new(o, "messages_ready", json_integer((json_int_t)n->ready));
    json_object_set_new(o, "messages_unacknowledged", json_integer((json_int_t)n->unacked));
    json_object_set_new(o, "messages", json_integer((json_int_t)(n->ready + n->unacked)));
    json_object_set_new(o, "consumers", json_integer((json_int_t)n->consumers));
    json_object_set_new(o, "message_bytes_ready", json_integer((json_int_t)n->ready_bytes));
    json_object_set_new(o, "message_bytes_unacknowledged", json_integer((json_int_t)n->unacked_bytes));
    json_object_set_new(o, "message_bytes", json_integer((json_int_t)(n->ready_bytes + n->unacked_bytes)));
    put_members(a->request->mgmt, &a->targets[row->at], leader, o);
    if (row->rc != RC_OK) {
        json_object_set_new(o, "state", json_string(leader ? "running" : "minority"));
    }
    struct mgmt_rows one = {.request = a->request, .columns = a->columns, .rows = json_array()};
    mgmt_rows_add(&one, json_incref(o));
    json_array_set(a->objects, row->at, json_array_get(one.rows, 0));
    json_decref(one.rows);
    a->done++;
    a->in_flight--;
    free(row);
    pump_queues(a);
}

static void on_queue_info(void *ctx, enum rc rc, const struct queue_info *info)
{
    struct queue_row *row = ctx;
    row->rc = rc;
    row->info = rc == RC_OK ? *info : (struct queue_info){0};
    struct mgmt *c = row->all->request->mgmt;
    const uint64_t group = row->all->targets[row->at].group;
    if (rc == RC_OK) {
        mgmt_look(c, group, 0, on_queue_looked, row);
    } else {
        mgmt_look_awake(c, group, on_queue_looked, row);  // What is here is what is shown.
    }
}

static void pump_queues(struct queue_rows *a)
{
    if (a->is_pumping) {
        return;
    }
    a->is_pumping = true;
    struct broker_vhost *v =
        broker_vhost_find(a->request->mgmt->broker, span_str(request_option(a->request, "vhost", "/")));
    while (a->next < a->count && a->in_flight < INFO_WINDOW) {
        const size_t at = a->next++;
        const struct broker_queue *q = v ? broker_queue_find(v, a->names[at]) : NULL;
        if (!q) {
            a->done++;
            continue;
        }
        json_array_set_new(a->objects, at, queue_object(a, q));
        struct queue_row *row = mem_alloc(sizeof(*row));
        *row = (struct queue_row){.all = a, .at = at};
        a->in_flight++;
        queue_info_get(a->request->mgmt->queues, &a->targets[row->at], INFO_TIMEOUT_MS, on_queue_info, row);
    }
    a->is_pumping = false;
    if (a->done == a->count) {
        finish_queues(a);
    }
}

static void verb_list_queues(struct mgmt_request *r)
{
    struct broker_vhost *v = request_vhost(r);
    json_t *columns = v ? mgmt_parse_columns(r->op, r->request) : NULL;
    if (!columns) {
        return;
    }
    struct queue_rows *a = mem_zalloc(sizeof(*a));
    *a = (struct queue_rows){.request = r, .columns = columns, .objects = json_array()};
    broker_queue_each(v, add_queue, a);
    pump_queues(a);
}

// ---- exchanges, bindings -------------------------------------------------------------------------------------------

struct vhost_rows {
    struct mgmt_rows *out;
    struct span vhost;
};

static void add_exchange(void *ctx, const struct broker_exchange *x)
{
    static const char *const types[] = {"direct", "fanout", "topic", "headers"};
    struct vhost_rows *t = ctx;
    mgmt_rows_add(t->out, json_pack("{s:o, s:o, s:s, s:b, s:b, s:b, s:o}", "name", json_span(x->name), "vhost", json_span(t->vhost),
                                    "type", types[x->type], "durable", x->is_durable, "auto_delete", x->is_auto_delete,
                                    "internal", x->is_internal, "arguments", mgmt_rows_table(t->out, x->arguments)));
}

static void exchange_rows(struct mgmt_rows *out, struct broker_vhost *v, struct span name)
{
    broker_exchange_each(v, add_exchange, &(struct vhost_rows){out, name});
}

static void add_binding(void *ctx, const struct broker_binding *b)
{
    struct vhost_rows *t = ctx;
    mgmt_rows_add(t->out, json_pack("{s:o, s:s, s:o, s:s, s:o, s:o, s:o}", "source_name", json_span(b->source), "source_kind",
                                    "exchange", "destination_name", json_span(b->destination), "destination_kind",
                                    b->to_queue ? "queue" : "exchange", "routing_key", json_span(b->key), "arguments",
                                    mgmt_rows_table(t->out, b->arguments), "vhost", json_span(t->vhost)));
}

static void binding_rows(struct mgmt_rows *out, struct broker_vhost *v, struct span name)
{
    broker_binding_each(v, add_binding, &(struct vhost_rows){out, name});
}

// ---- what every node knows a part of -------------------------------------------------------------------------------

static const char connection_columns[] =
    "pid name port host peer_port peer_host ssl ssl_protocol ssl_key_exchange ssl_cipher ssl_hash "
    "peer_cert_subject peer_cert_issuer peer_cert_validity state channels protocol auth_mechanism user vhost "
    "timeout frame_max channel_max client_properties recv_oct recv_cnt send_oct send_cnt send_pend connected_at node";

static void print_pid(char *to, size_t size, const struct mgmt_rows *l, uint64_t id)
{
    snprintf(to, size, "<%s.%u.%llu>", l->request->mgmt->config.node_name, l->worker, (unsigned long long)id);
}

static void add_channel(void *ctx, const struct amqp09_channel_info *i)
{
    struct mgmt_rows *l = ctx;
    char connection[300], pid[320], name[400];
    print_pid(connection, sizeof(connection), l, i->connection_id);
    snprintf(pid, sizeof(pid), "%.*s.%u>", (int)strlen(connection) - 1, connection, i->number);
    snprintf(name, sizeof(name), "%.*s (%u)", (int)i->connection_name.len,
             (const char *)i->connection_name.ptr, i->number);
    json_t *o =
        json_pack("{s:s, s:s, s:s, s:I, s:o, s:o, s:b, s:b, s:s}", "pid", pid, "connection", connection,
                  "name", name, "number", (json_int_t)i->number, "user", json_span(i->user), "vhost",
                  json_span(i->vhost), "transactional", i->is_transactional, "confirm", i->is_confirm, "node",
                  l->request->mgmt->config.node_name);
    json_object_set_new(o, "consumer_count", json_integer(i->consumer_count));
    json_object_set_new(o, "messages_unacknowledged", json_integer((json_int_t)i->messages_unacknowledged));
    json_object_set_new(o, "messages_uncommitted", json_integer((json_int_t)i->messages_uncommitted));
    json_object_set_new(o, "acks_uncommitted", json_integer((json_int_t)i->acks_uncommitted));
    json_object_set_new(o, "messages_unconfirmed", json_integer((json_int_t)i->messages_unconfirmed));
    json_object_set_new(o, "prefetch_count", json_integer(i->prefetch_count));
    mgmt_rows_add(l, o);
}

static void add_connection(void *ctx, const struct amqp09_connection_info *i)
{
    struct mgmt_rows *l = ctx;
    char pid[300];
    print_pid(pid, sizeof(pid), l, i->id);
    json_t *o =
        json_pack("{s:s, s:o, s:I, s:o, s:I, s:o, s:b, s:s, s:I, s:s, s:o, s:o, s:o, s:I, s:I, s:I}", "pid",
                  pid, "name", json_span(i->name), "port", (json_int_t)i->port, "host", json_span(i->host),
                  "peer_port", (json_int_t)i->peer_port, "peer_host", json_span(i->peer_host), "ssl", 0,
                  "state", i->state, "channels", (json_int_t)i->channels, "protocol", i->protocol,
                  "auth_mechanism", json_span(i->auth_mechanism), "user", json_span(i->user), "vhost",
                  json_span(i->vhost), "timeout", (json_int_t)i->timeout, "frame_max",
                  (json_int_t)i->frame_max, "channel_max", (json_int_t)i->channel_max);
    json_object_set_new(o, "client_properties", mgmt_rows_table(l, i->client_properties));
    static const char *const of_tls[] = {"ssl_protocol",      "ssl_key_exchange", "ssl_cipher",        "ssl_hash",
                                         "peer_cert_subject", "peer_cert_issuer", "peer_cert_validity"};
    for (size_t n = 0; n < sizeof(of_tls) / sizeof(of_tls[0]); n++) {
        json_object_set_new(o, of_tls[n], json_string(""));
    }
    json_object_set_new(o, "recv_oct", json_integer((json_int_t)i->recv_oct));
    json_object_set_new(o, "recv_cnt", json_integer((json_int_t)i->recv_cnt));
    json_object_set_new(o, "send_oct", json_integer((json_int_t)i->send_oct));
    json_object_set_new(o, "send_cnt", json_integer((json_int_t)i->send_cnt));
    json_object_set_new(o, "send_pend", json_integer((json_int_t)i->send_pend));
    json_object_set_new(o, "connected_at", json_integer(i->connected_at));
    json_object_set_new(o, "node", json_string(l->request->mgmt->config.node_name));
    mgmt_rows_add(l, o);
}

static void connection_rows(struct mgmt_rows *out)
{
    const struct mgmt_config *c = &out->request->mgmt->config;
    struct amqp09 *amqp = c->amqp(c->ctx, out->worker);
    if (amqp) {
        amqp09_connections_each(amqp, add_connection, out);
    }
}

static void channel_rows(struct mgmt_rows *out)
{
    const struct mgmt_config *c = &out->request->mgmt->config;
    struct amqp09 *amqp = c->amqp(c->ctx, out->worker);
    if (amqp) {
        amqp09_channels_each(amqp, add_channel, out);
    }
}

// A node tells the consumers of the queues it leads.
struct consumers {
    struct mgmt_rows *out;
    struct span vhost, queue;
};

static void add_consumer(void *ctx, const struct queue_consumer_info *i)
{
    struct consumers *s = ctx;
    json_t *arguments = json_array();  // The queue keeps the one it needs.
    if (i->priority != 0) {
        json_array_append_new(arguments, json_pack("[s, s, I]", "x-priority", "signedint", (json_int_t)i->priority));
    }
    mgmt_rows_add(s->out, json_pack("{s:o, s:o, s:o, s:b, s:I, s:b, s:o, s:o}", "queue_name", json_span(s->queue),
                                    "channel_pid", json_span(i->channel), "consumer_tag", json_span(i->tag),
                                    "ack_required", !i->is_no_ack, "prefetch_count", (json_int_t)i->prefetch,
                                    "active", i->is_active, "arguments", arguments, "vhost", json_span(s->vhost)));
}

static void add_queue_consumers(void *ctx, const struct broker_queue *q)
{
    struct consumers *s = ctx;
    struct mgmt_config *c = &s->out->request->mgmt->config;
    struct queue_service *service = c->queues(c->ctx, s->out->worker);
    struct queue_info info;
    struct consensus_status status;
    if (queue_replica_info(service, q->target->group, &info, &status) && status.role == ROLE_LEADER) {
        s->queue = q->name;
        queue_replica_consumers(service, q->target->group, add_consumer, s);
    }
}

static void add_vhost_consumers(void *ctx, struct broker_vhost *v, struct span name)
{
    broker_queue_each(v, add_queue_consumers, &(struct consumers){.out = ctx, .vhost = name});
}

static void consumer_rows(struct mgmt_rows *out)
{
    const struct mgmt_config *c = &out->request->mgmt->config;
    broker_vhost_each(c->broker_of(c->ctx, out->worker), add_vhost_consumers, out);
}

#define BINDING_COLUMNS "source_name source_kind destination_name destination_kind routing_key arguments"
#define CONSUMER_COLUMNS "queue_name channel_pid consumer_tag ack_required prefetch_count active arguments"
static const struct mgmt_listing queues = {.columns = queue_columns, .defaults = "name messages"};
static const struct mgmt_listing exchanges = {
    .columns = "name type durable auto_delete internal arguments policy vhost", .defaults = "name type", .vhost_rows = exchange_rows};
static const struct mgmt_listing bindings = {.columns = BINDING_COLUMNS " vhost", .defaults = BINDING_COLUMNS, .vhost_rows = binding_rows};
static const struct mgmt_listing connections = {.columns = connection_columns,
                                                .defaults = "user peer_host peer_port state",
                                                .worker_rows = connection_rows,
                                                .released_verb = "local_connections"};
static const struct mgmt_listing channels = {
    .columns = "pid connection name number user vhost transactional confirm consumer_count messages_unacknowledged "
               "messages_uncommitted acks_uncommitted messages_unconfirmed prefetch_count node",
    .defaults = "pid user consumer_count messages_unacknowledged",
    .worker_rows = channel_rows,
    .released_verb = "local_channels"};
static const struct mgmt_listing consumers = {
    .columns = CONSUMER_COLUMNS " vhost", .defaults = CONSUMER_COLUMNS, .worker_rows = consumer_rows, .released_verb = "local_consumers"};

static const struct mgmt_op ops[] = {
    {.name = "list_queues",
     .run = verb_list_queues,
     .listing = &queues,
     .usage = "[COLUMN...]",
     .help = "Lists the queues and streams of a vhost.",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_IN_VHOST},
    {.name = "list_exchanges",
     .listing = &exchanges,
     .usage = "[COLUMN...] [--global]",
     .help = "Lists the exchanges of a vhost, or with --global of all vhosts.",
     .banner = "Listing exchanges for vhost {vhost} ...",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_IN_VHOST},
    {.name = "list_bindings",
     .listing = &bindings,
     .usage = "[COLUMN...] [--global]",
     .help = "Lists the bindings of a vhost, or with --global of all vhosts.",
     .banner = "Listing bindings for vhost {vhost} ...",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_IN_VHOST},
    {.name = "list_connections",
     .listing = &connections,
     .usage = "[COLUMN...]",
     .help = "Lists the client connections of all nodes.",
     .banner = "Listing connections ...",
     .access = MGMT_MANAGEMENT},
    {.name = "list_channels",
     .listing = &channels,
     .usage = "[COLUMN...]",
     .help = "Lists the channels of all nodes.",
     .banner = "Listing channels ...",
     .access = MGMT_MANAGEMENT},
    {.name = "list_consumers",
     .listing = &consumers,
     .usage = "[COLUMN...] [--global]",
     .help = "Lists the consumers in a vhost, or with --global in all vhosts.",
     .banner = "Listing consumers for vhost {vhost} ...",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_IN_VHOST},
};
MGMT_SUBJECT(mgmt_list_ops, "Listings", ops);
