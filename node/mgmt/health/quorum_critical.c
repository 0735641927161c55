// SPDX-License-Identifier: Apache-2.0
// Would stopping this node cost a group its majority (operator-plane §5.5)? check_if_node_is_quorum_critical asks once,
// await_online_quorum_plus_one until the answer is no.
//
// Each worker looks at its groups in turn: critical is one with a voter here of whose n voters no more than
// n/2 + 1 are up. A cluster of one node and a node in maintenance mode pass. Asked of the node concerned: its
// own view counts.
#include "node/mgmt/operation.h"
#include "node/base/escape.h"
#include "node/base/mem.h"
#include <stdio.h>
#include <stdlib.h>

enum { NAMED_MAX = 20, AGAIN_MS = 200 };

struct critical {
    struct mgmt_request *request;
    uint32_t worker;       // Whose groups are looked at.
    uint32_t count;        // Critical so far.
    uint64_t groups[NAMED_MAX];
    bool is_waiting;       // await_online_quorum_plus_one
    uint64_t deadline_ns;
    uv_timer_t timer;
};

static void judge(struct critical *c, uint64_t group, const struct member *members, uint32_t count, const struct host *host)
{
    const uint32_t self = c->request->mgmt->config.node_id;
    uint32_t voters = 0, up = 0;
    bool votes_here = false;
    for (const struct member *m = members; m < members + count; m++) {
        voters += m->is_voter;
        up += m->is_voter && (m->node_id == self || host_node_is_alive(host, m->node_id));
        votes_here |= m->is_voter && m->node_id == self;
    }
    if (votes_here && up <= voters / 2 + 1) {
        if (c->count < NAMED_MAX) {
            c->groups[c->count] = group;
        }
        c->count++;
    }
}

// A stream has no group in the host. Its record says who votes.
static void look_at_queue(void *ctx, const struct broker_queue *q)
{
    struct critical *c = ctx;
    if (queue_has_epochs(q->target)) {
        judge(c, q->target->group, q->target->members, q->target->members_count, c->request->mgmt->config.host);
    }
}

static void look_at_vhost(void *ctx, struct broker_vhost *v, struct span name)
{
    (void)name;
    broker_queue_each(v, look_at_queue, ctx);
}

static void look_at_group(void *ctx, struct group *g)
{
    struct consensus_status s;
    group_status(g, &s);
    if (group_can_replicate(g)) {
        judge(ctx, group_id(g), s.config->members, s.config->count, group_host(g));
    }
}

struct namer {
    const struct critical *critical;
    const char *vhost;
    struct buf *out;
    json_t *queues;  // The same for programs.
    uint32_t named;
};

// Takes the four texts.
static void add_entry(struct namer *n, json_t *name, json_t *readable_name, json_t *vhost, json_t *type)
{
    json_array_append_new(n->queues, json_pack("{s:o, s:o, s:o, s:o}", "name", name, "readable_name", readable_name,
                                               "virtual_host", vhost, "type", type));
    n->named++;
}

static void name_queue(void *ctx, const struct broker_queue *q)
{
    struct namer *n = ctx;
    for (uint32_t i = 0; i < n->critical->count && i < NAMED_MAX; i++) {
        if (n->critical->groups[i] == q->target->group) {
            buf_printf(n->out, "\n%s in virtual host '%s'", escape_name(q->name).text, escape_name(span_str(n->vhost)).text);
            add_entry(n, json_span(q->name),
                      json_sprintf("queue '%s' in vhost '%s'", escape_name(q->name).text, escape_name(span_str(n->vhost)).text),
                      json_text(n->vhost), json_sprintf("rabbit_%s_queue", queue_type_name(q->type)));
        }
    }
}

static void name_vhost(void *ctx, struct broker_vhost *v, struct span name)
{
    struct namer *n = ctx;
    if (!request_may_see(n->critical->request, v)) {
        return;
    }
    char vhost[META_NAME_MAX + 1];
    snprintf(vhost, sizeof(vhost), "%.*s", (int)name.len, (const char *)name.ptr);
    n->vhost = vhost;
    broker_queue_each(v, name_queue, n);
}

static void fail(struct critical *c)
{
    struct mgmt_request *r = c->request;
    struct buf names = {0};
    struct namer n = {.critical = c, .out = &names, .queues = json_array()};
    for (uint32_t i = 0; i < c->count && i < NAMED_MAX; i++) {
        if (c->groups[i] == META_GROUP_ID) {
            buf_printf(&names, "\nmetadata store");
            add_entry(&n, json_string("rabbitmq_metadata"), json_string("rabbitmq_metadata"),
                      json_string("(not applicable)"), json_string("process"));
        }
    }
    broker_vhost_each(r->mgmt->broker, name_vhost, &n);
    if (c->count > n.named) {
        buf_printf(&names, "\nand %u more", c->count - n.named);
    }
    struct buf text = {0};
    buf_printf(&text, "%sNode %s reported local queues with minimum online quorum:%.*s",
              c->is_waiting ? "Error: timed out. " : "", r->mgmt->config.node_name, (int)names.len,
              (const char *)names.ptr);
    mgmt_answer(r, json_pack("{s:i, s:o, s:o}", "exit", EXIT_UNAVAILABLE, "error", json_span(buf_span(&text)), "queues", n.queues));
    buf_deinit(&text);
    buf_deinit(&names);
}

static void timer_closed(uv_handle_t *h)
{
    free(h->data);
}

static void end(struct critical *c)
{
    if (c->is_waiting) {
        uv_close((uv_handle_t *)&c->timer, timer_closed);
    } else {
        free(c);
    }
}

static void begin(struct critical *c);

static void on_timer(uv_timer_t *t)
{
    begin(t->data);
}

static void finish(void *arg)
{
    struct critical *c = arg;
    struct mgmt_request *r = c->request;
    if (c->count == 0) {
        char text[400];
        snprintf(text, sizeof(text), "Node %s reported no queues with minimum quorum", r->mgmt->config.node_name);
        mgmt_ok(r, text);
    } else if (c->is_waiting && clock_mono_ns(env_system_clock()) < c->deadline_ns) {
        request_progress(r, "Waiting for %u queues that would lose their majority", c->count);
        uv_timer_start(&c->timer, on_timer, AGAIN_MS, 0);
        return;
    } else {
        fail(c);
    }
    end(c);
}

static void look(void *arg)
{
    struct critical *c = arg;
    const struct mgmt_config *config = &c->request->mgmt->config;
    host_group_each(config->host_of(config->ctx, c->worker), look_at_group, c);
    const bool is_last = ++c->worker == config->workers;
    config->post(config->ctx, is_last ? 0 : c->worker, is_last ? finish : look, c);
}

static void count_node(void *ctx, const struct broker_node *n)
{
    (void)n;
    ++*(uint32_t *)ctx;
}

static void begin(struct critical *c)
{
    struct mgmt *mgmt = c->request->mgmt;
    uint32_t nodes = 0;
    broker_node_each(mgmt->broker, count_node, &nodes);
    c->worker = c->count = 0;
    const bool passes = nodes < 2 || mgmt->config.is_draining(mgmt->config.ctx);
    if (!passes) {
        broker_vhost_each(mgmt->broker, look_at_vhost, c);
    }
    mgmt->config.post(mgmt->config.ctx, 0, passes ? finish : look, c);
}

static void verb_check_critical(struct mgmt_request *r)
{
    struct critical *c = mem_zalloc(sizeof(*c));
    c->request = r;
    begin(c);
}

static void verb_await_quorum_plus_one(struct mgmt_request *r)
{
    struct critical *c = mem_zalloc(sizeof(*c));
    *c = (struct critical){.request = r, .is_waiting = true};
    c->deadline_ns = request_wait_deadline_ns(r);
    uv_timer_init(r->mgmt->config.loop, &c->timer);
    c->timer.data = c;
    begin(c);
}

static const struct mgmt_op ops[] = {
    {.name = "check_if_node_is_quorum_critical",
     .run = verb_check_critical,
     .help = "Fails if stopping this node would leave a queue or the metadata store without a majority.",
     .access = MGMT_MANAGEMENT},
    {.name = "await_online_quorum_plus_one",
     .run = verb_await_quorum_plus_one,
     .help = "Waits until this node can stop without any queue or the metadata store losing its majority.",
     .access = MGMT_MONITORING,
     .timeout_s = 120},
};
MGMT_SUBJECT(mgmt_critical_ops, "Health checks", ops);
