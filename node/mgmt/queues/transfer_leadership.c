// SPDX-License-Identifier: Apache-2.0
// transfer_leadership. A driver moves its own leaders. For any other queue, the leader's node is asked to
// hand over.
#include "consensus/host/host_slow.h"
#include "node/base/mem.h"
#include "node/mgmt/queues/ask_leader.h"
#include "node/mgmt/queues/queue_request.h"
#include <stdlib.h>

enum { SEARCH_MS = 2000, NODE_TIMEOUT_MS = 5000 };

#define LEADS_ALREADY "the node leads the queue already"

struct transfer {
    queue_done_fn *done;
    void *ctx;
};

static void on_answer(void *ctx, json_t *answer)
{
    struct transfer *t = ctx;
    const char *error = json_string_value(json_object_get(answer, "error"));
    const char *message = json_string_value(json_object_get(answer, "message"));
    t->done(t->ctx, error ? RC_NOT_CONNECTED : message ? RC_EXISTS : RC_OK, error ? error : message);
    json_decref(answer);
    free(t);
}

void mgmt_transfer(struct mgmt *mgmt, const struct queue_target *target, uint32_t leader_node, uint32_t node,
                   queue_done_fn *done, void *ctx)
{
    if (queue_type_traits(target->type)->has_driver) {
        queue_transfer(mgmt->queues, target, node, done, ctx);
        return;
    }
    struct transfer *t = mem_alloc(sizeof(*t));
    *t = (struct transfer){.done = done, .ctx = ctx};
    json_t *request = json_pack("{s:s, s:[o, o], s:{}}", "verb", "local_transfer", "args",
                                json_sprintf("%llu", (unsigned long long)target->group),
                                json_sprintf("%u", node), "options");
    mgmt_ask_leader(mgmt, target,
                    &(struct leader_question){.request = request,
                                              .patience_ms = SEARCH_MS,
                                              .answer_ms = NODE_TIMEOUT_MS,
                                              .leader_node = leader_node,
                                              .done = on_answer,
                                              .ctx = t});
}

static void on_transferred(void *ctx, enum rc rc, const char *text)
{
    if (rc == RC_EXISTS) {
        mgmt_ok(ctx, LEADS_ALREADY);
    } else {
        mgmt_queue_done(ctx, rc, text);
    }
}

static void verb_transfer_leadership(struct mgmt_request *r)
{
    const struct broker_queue *q = request_queue(r);
    if (!q) {
        return;
    }
    const char *to = request_arg(r, 1);
    const struct broker_node *n = broker_node_find(r->mgmt->broker, span_str(to));
    bool is_member = false;
    for (uint32_t i = 0; n && i < q->target->members_count; i++) {
        is_member = is_member || q->target->members[i].node_id == n->node_id;
    }
    if (!is_member) {
        mgmt_error(r, EXIT_DATAERR, "Error: node '%s' has no replica of queue '%s'", to, request_arg(r, 0));
        return;
    }
    if (host_node_is_slow(r->mgmt->config.host, n->node_id)) {
        mgmt_error(r, EXIT_UNAVAILABLE,
                   "Error: leadership was not transferred: %.*s is slow, or was a short while ago. See "
                   "cluster_status",
                   (int)n->name.len, (const char *)n->name.ptr);
        return;
    }
    mgmt_transfer(r->mgmt, q->target, 0, n->node_id, on_transferred, r);
}

static void on_local_transfer(void *ctx, const struct mgmt_replica *p)
{
    if (p->rc == RC_OK || p->rc == RC_EXISTS) {
        mgmt_ok(ctx, p->rc == RC_EXISTS ? LEADS_ALREADY : NULL);
    } else {
        mgmt_error(ctx, EXIT_UNAVAILABLE, "Error: leadership was not transferred: %s", rc_text(p->rc));
    }
}

static void verb_local_transfer(struct mgmt_request *r)
{
    uint64_t id = strtoull(request_arg(r, 0), NULL, 10);
    uint32_t node = (uint32_t)strtoul(request_arg(r, 1), NULL, 10);
    if (node == 0) {
        mgmt_error(r, EXIT_USAGE, "no node");
        return;
    }
    mgmt_look(r->mgmt, id, node, on_local_transfer, r);
}

static const struct mgmt_op ops[] = {
    {.name = "transfer_leadership",
     .run = verb_transfer_leadership,
     .usage = "QUEUE NODE",
     .help = "Moves the leader of a quorum queue or stream to its replica on NODE.",
     .flags = MGMT_IN_VHOST | MGMT_CHANGES | MGMT_WHILE_PASSIVE},
    {.name = "local_transfer", .run = verb_local_transfer, .usage = "GROUP NODE", .flags = MGMT_INTERNAL},
};
MGMT_SUBJECT(mgmt_transfer_ops, "Replicas", ops);
