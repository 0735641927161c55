// SPDX-License-Identifier: Apache-2.0
// doctor: says what is wrong or at risk in the cluster, and the command that mends each finding.
//
// It collects every node's status and every queue's statistics once, and then applies its rules to them.
// Queues with the same problem make one finding, which names the first of them.
#include "node/base/escape.h"
#include "node/base/mem.h"
#include "node/base/version.h"
#include "node/broker/nodes.h"
#include "node/broker/queues.h"
#include "node/broker/users.h"
#include "node/broker/vhosts.h"
#include "node/config/config.h"
#include "node/mgmt/cluster_view.h"
#include "node/mgmt/queues/queue_stats.h"
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    MEMORY_WARNING_PERCENT = 80,
    DISK_WARNING_FACTOR = 2,  // Times the limit of free space.
    BACKLOG_MESSAGES = 10000,
    IMBALANCE_LEADERS = 10,  // Smaller differences are not worth a rebalance.
};

enum severity { CRITICAL, WARNING, NOTE };
static const char *const severity_names[] = {"critical", "warning", "note"};

enum queue_problem { DOWN, NO_SPARE, FEW_REPLICAS, UNCONSUMED, DROPPING, QUEUE_PROBLEMS };

struct affected {
    uint32_t count;
    struct buf name, vhost;  // Of the first queue, quoted for a shell.
};

struct doctor {
    struct mgmt_request *request;
    struct cluster_view view;
    json_t *statuses;  // By node name.
    json_t *findings[NOTE + 1];
    struct queue_stats_table *stats;
    struct span vhost;  // The one being walked.
    struct affected affected[QUEUE_PROBLEMS];
    struct map leaders;  // Node id -> how many replicated queues it leads.
};

// Takes `fix`.
__attribute__((format(printf, 5, 6))) static void
report(struct doctor *d, enum severity severity, const char *check, json_t *fix, const char *format, ...)
{
    char text[4096];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof(text), format, args);
    va_end(args);
    json_array_append_new(d->findings[severity],
                          json_pack("{s:s, s:s, s:o, s:o?}", "severity", severity_names[severity], "check",
                                    check, "problem", json_text(text), "fix", fix));
}

// ---- Nodes ----

static double number_at(json_t *status, const char *key)
{
    return json_number_value(json_object_get(status, key));
}

static void check_resources(struct doctor *d, const char *node, json_t *status)
{
    const double used = number_at(json_object_get(json_object_get(status, "memory"), "total"), "rss");
    const double limit = number_at(status, "vm_memory_high_watermark_limit");
    if (used * 100 > limit * MEMORY_WARNING_PERCENT) {
        report(d, used >= limit ? CRITICAL : WARNING, "memory",
               json_sprintf("consume backlogs, or raise the limit: warrenctl -n %s "
                            "set_vm_memory_high_watermark absolute %.0fMiB",
                            node, 2 * used / (1 << 20)),
               "%s uses %.0f MiB of memory. At %.0f MiB all publishers of the cluster are blocked.", node,
               used / (1 << 20), limit / (1 << 20));
    }
    const double free_bytes = number_at(status, "disk_free"), reserve = number_at(status, "disk_free_limit");
    if (json_is_number(json_object_get(status, "disk_free")) && free_bytes < reserve * DISK_WARNING_FACTOR) {
        report(d, free_bytes < reserve ? CRITICAL : WARNING, "disk",
               json_string(
                   "enlarge the disk, or find the queues to consume or purge: warrenctl list_queues --global "
                   "vhost name message_bytes --sort message_bytes --reverse --page-size 10"),
               "%s has %.0f MB of free disk space. Below %.0f MB all publishers of the cluster are blocked.",
               node, free_bytes / 1e6, reserve / 1e6);
    }
}

static void check_node(void *ctx, const struct broker_node *n)
{
    struct doctor *d = ctx;
    struct mgmt *c = d->request->mgmt;
    const char *node = node_name_of(c, n->node_id);
    json_t *status = json_object_get(d->statuses, node);
    if (!status) {
        const struct mgmt_peer peer = node_view(c, n->node_id);
        report(d, CRITICAL, "node_down",
               json_sprintf("%s; if it is gone for good: warrenctl forget_cluster_node %s",
                            peer.is_stopped ? "start it" : "check its host, its log and the network", node),
               "%s %s%s.", node,
               peer.is_stopped ? "is not running"
               : peer.refusal  ? "is refused: "
                               : "does not answer",
               !peer.is_stopped && peer.refusal ? peer.refusal : "");
        return;
    }
    if (json_string_length(json_object_get(status, "waiting_for")) > 0) {
        report(d, CRITICAL, "node_waiting", json_sprintf("warrenctl -n %s await_startup", node),
               "%s serves no clients: %s.", node, json_string_value(json_object_get(status, "waiting_for")));
    }
    if (n->is_draining) {
        report(d, WARNING, "maintenance", json_sprintf("warrenctl -n %s revive", node),
               "%s is in maintenance mode and serves no clients.", node);
    }
    const char *version = json_string_value(json_object_get(status, "warren_version"));
    if (!version || strcmp(version, WARREN_VERSION) != 0) {
        report(d, WARNING, "mixed_versions",
               json_sprintf("upgrade the older nodes one at a time, each after: warrenctl -n NODE "
                            "await_online_quorum_plus_one"),
               "%s runs Warren %s, but %s runs " WARREN_VERSION ".", node, version ? version : "0.1",
               c->config.node_name);
    }
    if (number_at(json_object_get(status, "warren"), "log_lines_dropped") > 0) {
        report(d, NOTE, "log_dropped",
               json_string("check the program that reads its standard error, and the log's disk"),
               "%s has dropped log lines.", node);
    }
    check_resources(d, node, status);
}

static void check_cluster(struct doctor *d)
{
    struct mgmt *c = d->request->mgmt;
    if (!cluster_has_majority(&d->view)) {
        report(d, CRITICAL, "no_majority",
               json_string("bring the missing nodes back; only if they are lost for good, stop this node and "
                           "run: warrenctl force_boot"),
               "Only %u of the %u nodes that vote are reachable, so nothing can be declared or changed.",
               d->view.voters_up, d->view.voters);
    } else if (d->view.nodes == 2) {
        report(d, WARNING, "two_nodes",
               json_sprintf("on a third node: warrenctl join_cluster %s", c->config.node_name),
               "A cluster of two nodes loses its majority when either of them stops.");
    }
    struct broker_user user;
    if (broker_authenticate(c->broker, span_str("guest"), span_str("guest"), &user) &&
        !config_list_has(&c->config.settings->loopback_users, span_str("guest"))) {
        report(d, NOTE, "default_password", json_string("warrenctl change_password guest"),
               "The user guest has its default password and is not restricted to loopback addresses.");
    }
}

// ---- Queues ----

static void put_quoted(struct buf *out, struct span name)
{
    buf_u8(out, '\'');
    const struct escaped_name shown = escape_name(name);
    for (const char *p = shown.text; *p; p++) {
        buf_printf(out, *p == '\'' ? "'\\'%c" : "%c", *p);
    }
    buf_bytes(out, "'", 2);
}

static void note_if(struct doctor *d, enum queue_problem problem, const struct broker_queue *q, bool applies)
{
    struct affected *a = &d->affected[problem];
    if (applies && a->count++ == 0) {
        put_quoted(&a->name, q->name);
        put_quoted(&a->vhost, d->vhost);
    }
}

static void check_queue(void *ctx, const struct broker_queue *q)
{
    struct doctor *d = ctx;
    const struct queue_traits *traits = queue_type_traits(q->type);
    struct queue_stats s;
    queue_stats_get(d->stats, q->target->group, &s);
    uint32_t members = 0, up = 0;
    for (uint32_t i = 0; i < q->target->members_count; i++) {
        members += !(q->vacant >> i & 1);
        up += !(q->vacant >> i & 1) && node_is_up(d->request->mgmt, q->target->members[i].node_id);
    }
    const uint64_t *dropped = s.values + STAT_DROPPED;
    note_if(d, DOWN, q, s.leader_node == 0 || up <= members / 2);
    note_if(d, NO_SPARE, q, s.leader_node != 0 && up < members && up == members / 2 + 1);
    note_if(d, FEW_REPLICAS, q, queue_has_raft_members(q->target) && members < 3 && d->view.nodes >= 3);
    note_if(d, UNCONSUMED, q,
            !traits->is_log && s.values[STAT_READY] >= BACKLOG_MESSAGES && s.values[STAT_CONSUMERS] == 0);
    note_if(d, DROPPING, q, dropped[QUEUE_DROP_DELIVERY_LIMIT] + dropped[QUEUE_DROP_DEAD_LETTER_LOST] > 0);
    if (s.leader_node != 0 && queue_has_raft_members(q->target) && members > 1) {
        map_put(&d->leaders, s.leader_node, (void *)((uintptr_t)map_get(&d->leaders, s.leader_node) + 1));
    }
}

static void check_vhost(void *ctx, struct broker_vhost *v, struct span name)
{
    struct doctor *d = ctx;
    d->vhost = name;
    broker_queue_each(v, check_queue, d);
}

static void report_queues(struct doctor *d)
{
    static const struct {
        enum severity severity;
        const char *check, *problem, *fix;
    } rules[QUEUE_PROBLEMS] = {
        [DOWN] = {CRITICAL, "queue_down", "Unavailable, for lack of a leader or of a majority",
                  "bring the members' nodes back: warrenctl list_queues --global --offline vhost name "
                  "members online"},
        [NO_SPARE] =
            {WARNING, "queue_at_risk", "One more node failure away from losing the majority",
             "bring the members' nodes back: warrenctl list_queues --global vhost name members online"},
        [FEW_REPLICAS] = {WARNING, "few_replicas",
                          "Fewer than three replicas, so one node failure can stop them",
                          "warrenctl grow_to_count 3 all"},
        [UNCONSUMED] = {WARNING, "unconsumed", "A large backlog and no consumer",
                        "start a consumer, or discard the messages: warrenctl purge_queue"},
        [DROPPING] = {WARNING, "dropped_messages",
                      "Messages were dropped at the delivery limit or while being dead-lettered",
                      "set a dead-letter exchange that routes to a queue; for the counts: warrenctl "
                      "list_queues --global vhost name dropped"},
    };
    for (size_t i = 0; i < QUEUE_PROBLEMS; i++) {
        struct affected *a = &d->affected[i];
        const char *name = (const char *)a->name.ptr, *vhost = (const char *)a->vhost.ptr;
        char others[40];
        snprintf(others, sizeof(others), " and %u more", a->count - 1);
        if (a->count > 0) {
            report(d, rules[i].severity, rules[i].check,
                   i == UNCONSUMED ? json_sprintf("%s -p %s -- %s", rules[i].fix, vhost, name)
                                   : json_string(rules[i].fix),
                   "%s: queue %s in vhost %s%s.", rules[i].problem, name, vhost, a->count > 1 ? others : "");
        }
        buf_deinit(&a->name);
        buf_deinit(&a->vhost);
    }
}

static void check_balance(struct doctor *d)
{
    uint64_t total = 0, most = 0, busiest = 0, node_id;
    uint32_t pos = 0;
    for (uintptr_t count; (count = (uintptr_t)map_next(&d->leaders, &pos, &node_id, NULL));) {
        total += count;
        busiest = count > most ? node_id : busiest;
        most = count > most ? count : most;
    }
    const uint64_t share = total / (d->view.nodes_up > 0 ? d->view.nodes_up : 1);
    if (most > share + share / 2 + IMBALANCE_LEADERS) {
        report(d, NOTE, "unbalanced", json_string("warrenctl rebalance quorum"),
               "%s leads %llu of %llu quorum queues.", node_name_of(d->request->mgmt, (uint32_t)busiest),
               (unsigned long long)most, (unsigned long long)total);
    }
}

// ---- Running ----

static void answer_findings(struct doctor *d)
{
    json_t *findings = json_array(), *rows = json_array();
    const bool is_critical = json_array_size(d->findings[CRITICAL]) > 0;
    for (size_t i = 0; i <= NOTE; i++) {
        json_array_extend(findings, d->findings[i]);
        json_decref(d->findings[i]);
    }
    for (size_t i = 0; i < json_array_size(findings); i++) {
        json_t *f = json_array_get(findings, i);
        json_array_append_new(
            rows, json_pack("[O, O]", json_object_get(f, "severity"), json_object_get(f, "problem")));
        json_array_append_new(rows, json_pack("[s, O]", "  fix:", json_object_get(f, "fix")));
    }
    if (json_array_size(findings) == 0) {
        json_array_append_new(rows, json_pack("[s]", "No problems found."));
    }
    mgmt_answer(d->request,
                json_pack("{s:i, s:[], s:o, s:{s:s, s:o}}", "exit", is_critical ? EXIT_UNAVAILABLE : EXIT_OK,
                          "columns", "rows", rows, "object", "result", is_critical ? "error" : "ok",
                          "findings", findings));
}

static void on_stats(void *ctx, struct queue_stats_table *stats)
{
    struct doctor *d = ctx;
    struct mgmt *c = d->request->mgmt;
    d->stats = stats;
    cluster_view_get(c, &d->view);
    map_init_u64(&d->leaders);
    check_cluster(d);
    broker_node_each(c->broker, check_node, d);
    broker_vhost_each(c->broker, check_vhost, d);
    report_queues(d);
    check_balance(d);
    answer_findings(d);
    map_deinit(&d->leaders);
    queue_stats_destroy(stats);
    json_decref(d->statuses);
    free(d);
}

static void on_status(void *ctx, uint32_t node_id, json_t *answer)
{
    struct doctor *d = ctx;
    json_object_set(d->statuses, node_name_of(d->request->mgmt, node_id), json_object_get(answer, "object"));
}

static void on_statuses(void *ctx)
{
    struct doctor *d = ctx;
    const struct queue_stats_wanted wanted = {.mask = STAT_BITS(STAT_READY, 1) |
                                                      STAT_BITS(STAT_CONSUMERS, 1) |
                                                      STAT_BITS(STAT_DROPPED, QUEUE_DROPS)};
    queue_stats_collect(d->request, &wanted, on_stats, d);
}

static void doctor(struct mgmt_request *r)
{
    struct doctor *d = mem_alloc(sizeof(*d));
    *d = (struct doctor){
        .request = r, .statuses = json_object(), .findings = {json_array(), json_array(), json_array()}};
    struct mgmt *c = r->mgmt;
    const char *why = node_not_running(c);
    if (why) {
        report(d, CRITICAL, "node_waiting",
               json_string(c->config.is_app_stopped
                               ? "warrenctl start_app"
                               : "start the nodes that it waits for, then: warrenctl await_startup"),
               "%s serves no clients: %s.", c->config.node_name, why);
        answer_findings(d);
        json_decref(d->statuses);
        free(d);
        return;
    }
    mgmt_ask_all(c, json_pack("{s:s, s:[], s:{}}", "verb", "status", "args", "options"),
                 request_node_timeout_ms(r) / 2, on_status, on_statuses, d);
}

static const struct mgmt_op ops[] = {
    {.name = "doctor",
     .run = doctor,
     .help =
         "Says what is wrong or at risk in the cluster, and how to fix each finding. It fails if a finding "
         "is critical.",
     .banner = "Examining the cluster from node {node} ...",
     .access = MGMT_MONITORING,
     .flags = MGMT_BEFORE_READY},
};
MGMT_SUBJECT(mgmt_doctor_ops, "Health checks", ops);
