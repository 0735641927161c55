// SPDX-License-Identifier: Apache-2.0
// Changing the members of one queue, from whichever node was asked: the leader does it
// (broker_member_change), so it is looked for and asked again until it has answered or the time is over
// (decision 18). Runs on worker 0.
//
// Only answers that another try could change are asked again: no leader here, busy, on its way. Asking twice
// does no harm, since what is asked for is a state ("the node has a replica"), not a step.
#include "node/base/mem.h"
#include "node/mgmt/operation.h"
#include <stdio.h>
#include <stdlib.h>

enum { AGAIN_MS = 20, ASK_GRACE_MS = 500 };
#define NS_PER_MS UINT64_C(1000000)

// Result codes between nodes, by name: numbers may differ between versions.
static const struct {
    enum rc rc;
    const char *name;
} codes[] = {{RC_OK, "ok"},
             {RC_EXISTS, "exists"},
             {RC_NOT_LEADER, "not_leader"},
             {RC_BUSY, "busy"},
             {RC_INVALID, "invalid"},
             {RC_NOT_FOUND, "not_found"},
             {RC_TIMEOUT, "timeout"},
             {RC_NOT_CONNECTED, "not_connected"},
             {RC_TOO_LARGE, "too_large"},
             {RC_NO_QUORUM, "no_quorum"}};
enum { CODES = sizeof(codes) / sizeof(codes[0]) };

static const char *code_name(enum rc rc)
{
    for (int i = 0; i < CODES; i++) {
        if (codes[i].rc == rc) {
            return codes[i].name;
        }
    }
    return "timeout";
}

static enum rc code_parse(const char *name)
{
    for (int i = 0; name && i < CODES; i++) {
        if (strcmp(codes[i].name, name) == 0) {
            return codes[i].rc;
        }
    }
    return RC_TIMEOUT;
}

// ---- the asking side ---------------------------------------------------------------------------------------------

struct call {
    struct mgmt *mgmt;
    char *vhost, *queue;
    struct broker_member_change what;
    uint64_t deadline_ns;
    uint32_t leader, next_member;
    char text[256];
    enum rc rc;  // Of the latest try.
    mgmt_member_fn *done;
    void *ctx;
    struct mgmt_timer timer;
};

static void finish(struct call *c, enum rc rc, const char *text)
{
    c->done(c->ctx, rc, text);
    free(c->vhost);
    free(c->queue);
    free(c);
}

static void attempt(void *arg);

static void again(struct call *c)
{
    const uint64_t now = host_now(c->mgmt->config.host);
    if (now + AGAIN_MS * NS_PER_MS >= c->deadline_ns) {
        const bool has_leader = c->rc != RC_NOT_LEADER;
        finish(c, has_leader ? c->rc : RC_NO_QUORUM,
               has_leader ? c->text : "the queue has no leader: too few of its members are up");
        return;
    }
    mgmt_after(c->mgmt, AGAIN_MS, attempt, c, &c->timer);
}

static void on_answer(void *ctx, json_t *answer)
{
    struct call *c = ctx;
    json_t *o = json_object_get(answer, "object");
    const char *result = json_string_value(json_object_get(o, "result")),
               *text = json_string_value(json_object_get(o, "text"));
    c->rc = result ? code_parse(result) : RC_NOT_LEADER;
    c->leader = (uint32_t)json_integer_value(json_object_get(o, "leader"));
    snprintf(c->text, sizeof(c->text), "%s", text ? text : "");
    json_decref(answer);
    if (c->rc == RC_NOT_LEADER || c->rc == RC_BUSY) {
        again(c);
    } else {
        finish(c, c->rc, c->text);
    }
}

static void ask(struct call *c, uint32_t node)
{
    struct mgmt *mgmt = c->mgmt;
    const uint64_t now = host_now(mgmt->config.host),
                   left = c->deadline_ns > now ? (c->deadline_ns - now) / NS_PER_MS : 0;
    char group[32], kind[16], target[16], how[16], timeout[32];
    snprintf(group, sizeof(group), "%llu", (unsigned long long)c->what.group);
    snprintf(kind, sizeof(kind), "%s", c->what.is_removal ? "remove" : "add");
    snprintf(target, sizeof(target), "%u", c->what.node_id);
    snprintf(how, sizeof(how), "%d", (int)c->what.how);
    snprintf(timeout, sizeof(timeout), "%llu", (unsigned long long)left);
    json_t *request = json_pack("{s:s, s:[s, s, s, s, s], s:{}}", "verb", "local_change", "args", group, kind,
                                target, how, timeout, "options");
    if (node == mgmt->config.node_id) {
        mgmt_run(mgmt, request, on_answer, c);
        json_decref(request);
    } else {
        mgmt_ask(mgmt, node, request, (uint32_t)left + ASK_GRACE_MS, on_answer, c);
    }
}

static bool is_up(struct mgmt *mgmt, uint32_t node)
{
    return node == mgmt->config.node_id || host_node_is_alive(mgmt->config.host, node);
}

// The leader if anybody knows it, else the members by turns.
static void attempt(void *arg)
{
    struct call *c = arg;
    struct broker_vhost *v = broker_vhost_find(c->mgmt->broker, span_str(c->vhost));
    const struct broker_queue *q = v ? broker_queue_find(v, span_str(c->queue)) : NULL;
    if (!q || q->target->group != c->what.group) {
        finish(c, RC_NOT_FOUND, "the queue was deleted");
        return;
    }
    if (c->leader != 0 && is_up(c->mgmt, c->leader)) {
        ask(c, c->leader);
        return;
    }
    for (uint32_t i = 0; i < q->target->members_count; i++) {
        const uint32_t node = q->target->members[c->next_member++ % q->target->members_count].node_id;
        if (is_up(c->mgmt, node)) {
            ask(c, node);
            return;
        }
    }
    c->rc = RC_NOT_LEADER;
    again(c);
}

void mgmt_member_change(struct mgmt *mgmt, struct span vhost, const struct broker_queue *q,
                       const struct broker_member_change *what, uint32_t timeout_ms, mgmt_member_fn *done,
                       void *ctx)
{
    struct call *c = mem_zalloc(sizeof(*c));
    *c = (struct call){.mgmt = mgmt,
                       .vhost = mem_strndup(vhost.ptr, vhost.len),
                       .queue = mem_strndup(q->name.ptr, q->name.len),
                       .what = *what,
                       .deadline_ns = host_now(mgmt->config.host) + timeout_ms * NS_PER_MS,
                       .rc = RC_NOT_LEADER,
                       .done = done,
                       .ctx = ctx};
    c->what.group = q->target->group;
    mgmt_after(mgmt, 0, attempt, c, &c->timer);
}

// ---- the leader's side -------------------------------------------------------------------------------------------

struct local_change {
    struct mgmt_request *request;
    struct mgmt *mgmt;
    struct broker_member_change what;
    uint32_t worker, timeout_ms, leader;
    enum rc rc;
    char text[256];
};

static void local_answer(void *arg)
{
    struct local_change *l = arg;
    mgmt_object(l->request, json_pack("{s:s, s:o, s:I}", "result", code_name(l->rc), "text", json_text(l->text), "leader",
                                     (json_int_t)l->leader));
    free(l);
}

static void on_changed(void *ctx, const struct broker_result *result)
{
    struct local_change *l = ctx;
    const struct mgmt_config *c = &l->mgmt->config;
    struct queue_info info;
    struct consensus_status status;
    if (queue_replica_info(c->queues(c->ctx, l->worker), l->what.group, &info, &status)) {
        l->leader = status.leader_node;
    }
    l->rc = result->rc;
    snprintf(l->text, sizeof(l->text), "%s", result->text);
    c->post(c->ctx, 0, local_answer, l);
}

static void change_there(void *arg)
{
    struct local_change *l = arg;
    const struct mgmt_config *c = &l->mgmt->config;
    broker_member_change(c->broker_of(c->ctx, l->worker), &l->what, l->timeout_ms, on_changed, l);
}

static void verb_local_change(struct mgmt_request *r)
{
    const struct mgmt_config *c = &r->mgmt->config;
    struct local_change *l = mem_zalloc(sizeof(*l));
    l->request = r;
    l->mgmt = r->mgmt;
    l->what.group = strtoull(request_arg(r, 0), NULL, 10);
    l->what.is_removal = strcmp(request_arg(r, 1), "remove") == 0;
    l->what.node_id = (uint32_t)strtoul(request_arg(r, 2), NULL, 10);
    l->what.how = (enum broker_member_how)(strtoul(request_arg(r, 3), NULL, 10) % 3);
    l->timeout_ms = (uint32_t)strtoul(request_arg(r, 4), NULL, 10);
    l->worker = c->worker_of(c->ctx, l->what.group);
    c->post(c->ctx, l->worker, change_there, l);
}

static const struct mgmt_op ops[] = {
    {.name = "local_change", .run = verb_local_change, .usage = "GROUP add|remove NODE HOW MS", .flags = MGMT_INTERNAL, .timeout_s = 120},
};
MGMT_SUBJECT(mgmt_member_change_ops, NULL, ops);
