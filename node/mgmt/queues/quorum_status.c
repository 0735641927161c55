// SPDX-License-Identifier: Apache-2.0
// Verbs about the replicas of one group: quorum_status, metadata_store_status, transfer_leadership.
#include "node/base/mem.h"
#include "node/mgmt/streams/stream_request.h"
#include <stdio.h>
#include <stdlib.h>

enum { NODE_TIMEOUT_MS = 2000 };

const struct broker_queue *request_queue(struct mgmt_request *r)
{
    struct broker_vhost *v = request_vhost(r);
    if (!v) {
        return NULL;
    }
    const struct broker_queue *q = broker_queue_find(v, span_str(request_arg(r, 0)));
    if (!q) {
        mgmt_fail(r, RC_NOT_FOUND, EXIT_DATAERR, "queue '%s' was not found in virtual host '%s'", request_arg(r, 0),
                  request_option(r, "vhost", "/"));
    }
    return q;
}

const struct broker_queue *request_quorum_queue(struct mgmt_request *r, const char *not_classic)
{
    const char *vhost = request_option(r, "vhost", "/");
    struct broker_vhost *v = broker_vhost_find(r->mgmt->broker, span_str(vhost));
    const struct broker_queue *q = v ? broker_queue_find(v, span_str(request_arg(r, 0))) : NULL;
    if (!q) {
        mgmt_error(r, EXIT_UNAVAILABLE, "Target queue was not found in virtual host '%s'", vhost);
    } else if (!queue_has_raft_members(q->target)) {
        mgmt_error(r, EXIT_UNAVAILABLE, "%s", queue_is_replicated(q->target) ? "not_quorum_queue" : not_classic);
        q = NULL;
    }
    return q;
}

// ---- quorum_status -----------------------------------------------------------------------------------------------

static const char *const member_columns[] = {
    "Node Name",    "Raft State",   "Membership",     "Last Log Index", "Last Written",
    "Last Applied", "Commit Index", "Snapshot Index", "Term",           "Machine Version"};
enum { MEMBER_COLUMNS = sizeof(member_columns) / sizeof(member_columns[0]) };

struct members {
    struct mgmt_request *request;
    json_t *rows[LIMIT_VOTERS];  // In the order of the members.
    uint32_t count, waiting;
    bool is_asking;
};
struct member_ask {
    struct members *all;
    uint32_t at;
    char node[256];
    const char *membership;  // For a member that does not say how it sees itself.
};

static void members_done(struct members *m)
{
    if (m->waiting > 0 || m->is_asking) {
        return;
    }
    json_t *columns = json_array();
    for (int i = 0; i < MEMBER_COLUMNS; i++) {
        json_array_append_new(columns, json_string(member_columns[i]));
    }
    json_t *rows = json_array();
    for (uint32_t i = 0; i < m->count; i++) {
        json_array_append_new(rows, m->rows[i]);
    }
    mgmt_list(m->request, "", columns, rows);
    free(m);
}

static void on_member(void *ctx, json_t *answer)
{
    struct member_ask *a = ctx;
    struct members *m = a->all;
    json_t *row = json_object_get(json_object_get(answer, "object"), "row");
    if (row) {
        m->rows[a->at] = json_incref(row);
        if (json_string_length(json_array_get(row, 2)) == 0) {
            json_array_set_new(row, 2, json_string(a->membership));
        }
    } else {
        m->rows[a->at] = json_pack("[s, s]", a->node, "noproc");
        for (int i = 2; i < MEMBER_COLUMNS; i++) {
            json_array_append_new(m->rows[a->at], json_string(""));
        }
    }
    json_decref(answer);
    free(a);
    m->waiting--;
    members_done(m);
}

static void ask_members(struct mgmt_request *r, struct queue_target t, uint8_t non_voters)
{
    struct mgmt *c = r->mgmt;
    struct members *m = mem_zalloc(sizeof(*m));
    *m = (struct members){.request = r, .is_asking = true};
    char group[32];
    snprintf(group, sizeof(group), "%llu", (unsigned long long)t.group);
    for (uint32_t i = 0; i < t.members_count; i++) {
        if (!broker_node_by_id(c->broker, t.members[i].node_id)) {
            continue;  // A place that waits for another node.
        }
        struct member_ask *a = mem_zalloc(sizeof(*a));
        *a = (struct member_ask){.all = m,
                                 .at = m->count++,
                                 .membership = non_voters >> i & 1 ? "non_voter" : "promotable"};
        snprintf(a->node, sizeof(a->node), "%s", node_name_of(c, t.members[i].node_id));
        json_t *request = json_pack("{s:s, s:[s], s:{}}", "verb", "local_member", "args", group, "options");
        m->waiting++;
        if (t.members[i].node_id == c->config.node_id) {
            mgmt_run(c, request, on_member, a);
            json_decref(request);
        } else {
            mgmt_ask(c, t.members[i].node_id, request, NODE_TIMEOUT_MS, on_member, a);
        }
    }
    m->is_asking = false;
    members_done(m);
}

static void verb_quorum_status(struct mgmt_request *r)
{
    const struct broker_queue *q = request_queue(r);
    if (q && !queue_has_raft_members(q->target)) {
        mgmt_fail(r, RC_INVALID, EXIT_UNAVAILABLE, "Cannot get quorum status of a %s queue", queue_type_name(q->type));
    } else if (q) {
        struct queue_target t;
        queue_target_copy(&t, q->target);
        ask_members(r, t, q->non_voters);
    }
}

static void verb_metadata_store_status(struct mgmt_request *r)
{
    struct consensus_status s;
    group_status(metastore_group(r->mgmt->metastore), &s);
    struct queue_target t = {.group = META_GROUP_ID};
    for (uint32_t i = 0; i < s.config->count && t.members_count < LIMIT_VOTERS; i++) {
        if (s.config->members[i].is_voter || s.config->count <= LIMIT_VOTERS) {
            t.members[t.members_count++] = s.config->members[i];
        }
    }
    ask_members(r, t, 0);
}

static void on_local_member(void *ctx, const struct mgmt_replica *p)
{
    struct mgmt_request *r = ctx;
    struct mgmt *c = r->mgmt;
    static const char *const roles[] = {"follower", "pre_vote", "candidate", "leader"};
    if (!p->is_here) {
        mgmt_error(r, EXIT_UNAVAILABLE, "no replica of group %llu here", (unsigned long long)p->group);
        return;
    }
    const struct consensus_status *s = &p->status;
    const struct member *self = config_find_node(s->config, c->config.node_id);
    mgmt_object(r, json_pack("{s:[s, s, s, I, I, I, I, I, I, i]}", "row", c->config.node_name, roles[s->role],
                            self && self->is_voter ? "voter" : "", (json_int_t)s->last,
                            (json_int_t)s->durable, (json_int_t)s->applied, (json_int_t)s->commit,
                            (json_int_t)s->snapshot, (json_int_t)s->term, 1));
}

static void verb_local_member(struct mgmt_request *r)
{
    mgmt_look(r->mgmt, strtoull(request_arg(r, 0), NULL, 10), 0, on_local_member, r);
}

// ---- transfer_leadership -----------------------------------------------------------------------------------------

static void on_transferred(void *ctx, json_t *answer)
{
    mgmt_answer(ctx, answer);
}

struct transfer {
    struct mgmt_request *request;
    struct queue_target target;
    uint32_t node;
};

static void on_leader_known(void *ctx, const struct mgmt_replica *p)
{
    struct transfer *t = ctx;
    struct mgmt_request *r = t->request;
    struct mgmt *c = r->mgmt;
    uint32_t leader = p->is_here ? p->status.leader_node : 0;
    // Without a replica of our own any member knows who leads; the first one that is up passes it on.
    for (uint32_t i = 0; leader == 0 && i < t->target.members_count; i++) {
        uint32_t node = t->target.members[i].node_id;
        leader = host_node_is_alive(c->config.host, node) ? node : 0;
    }
    char group[32], node_id[32];
    snprintf(group, sizeof(group), "%llu", (unsigned long long)t->target.group);
    snprintf(node_id, sizeof(node_id), "%u", t->node);
    free(t);
    json_t *request = json_pack("{s:s, s:[s, s], s:{}}", "verb", "local_transfer", "args", group, node_id, "options");
    if (leader == c->config.node_id) {
        mgmt_run(c, request, on_transferred, r);
        json_decref(request);
    } else if (leader != 0) {
        mgmt_ask(c, leader, request, NODE_TIMEOUT_MS, on_transferred, r);
    } else {
        json_decref(request);
        mgmt_error(r, EXIT_UNAVAILABLE, "Error: queue '%s' has no leader now", request_arg(r, 0));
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
    if (queue_type_traits(q->type)->is_log) {
        stream_transfer(request_streams(r), q->target->group, n->node_id, mgmt_stream_done, r);
        return;
    }
    struct transfer *t = mem_zalloc(sizeof(*t));
    *t = (struct transfer){.request = r, .node = n->node_id};
    queue_target_copy(&t->target, q->target);
    mgmt_look(r->mgmt, q->target->group, 0, on_leader_known, t);
}

static void on_local_transfer(void *ctx, const struct mgmt_replica *p)
{
    if (p->rc == RC_OK || p->rc == RC_EXISTS) {
        mgmt_ok(ctx, p->rc == RC_EXISTS ? "the node leads the queue already" : NULL);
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
    {.name = "quorum_status",
     .run = verb_quorum_status,
     .usage = "QUEUE",
     .help = "Shows the Raft state of each replica of a quorum queue.",
     .banner = "Status of quorum queue {0} on node {node} ...",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_IN_VHOST},
    {.name = "metadata_store_status",
     .run = verb_metadata_store_status,
     .help = "Shows the Raft state of each replica of the metadata store.",
     .banner = "Status of metadata store on node {node} ...",
     .access = MGMT_MONITORING},
    {.name = "coordinator_status",
     .run = verb_metadata_store_status,
     .help = "The same as metadata_store_status, because that store chooses the leaders of streams.",
     .banner = "Status of the stream coordinator on node {node} ...",
     .access = MGMT_MONITORING},
    {.name = "transfer_leadership",
     .run = verb_transfer_leadership,
     .usage = "QUEUE NODE",
     .help = "Moves the leader of a quorum queue or stream to its replica on NODE.",
     .flags = MGMT_IN_VHOST | MGMT_CHANGES},
    {.name = "local_member", .run = verb_local_member, .usage = "GROUP", .flags = MGMT_INTERNAL},
    {.name = "local_transfer", .run = verb_local_transfer, .usage = "GROUP NODE", .flags = MGMT_INTERNAL},
};
MGMT_SUBJECT(mgmt_queue_ops, "Replicas", ops);
