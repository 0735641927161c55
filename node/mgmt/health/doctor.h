// SPDX-License-Identifier: Apache-2.0
// What the files of doctor share (docs/doctor.md). Thread: worker 0.
#pragma once
#include "node/mgmt/cluster_view.h"
#include "node/mgmt/queues/queue_stats.h"

enum { DOCTOR_STALL_MS = 1000 };  // A write that waits this long has stalled, as for a change of leader.

enum severity { SEVERITY_CRITICAL, SEVERITY_WARNING, SEVERITY_NOTE, SEVERITIES };

// One examination.
struct doctor {
    struct mgmt_request *request;
    struct cluster_view view;
    json_t *statuses;  // The answers to status, by node name.
    json_t *facts;     // Those to local_health. A node of an earlier release has none.
    json_t *links;     // The rows that doctor_links_request has brought.
    json_t *findings[SEVERITIES];
    uint32_t waiting;  // Questions to all nodes that are under way.
};

// Everything is borrowed, except that doctor_report takes the JSON strings. Any pointer but `check` may be
// NULL.
struct finding {
    enum severity severity;
    const char *check;
    const char *node;
    const char *advice;   // What to do by hand.
    json_t *command;      // A shell line that mends the problem.
    json_t *inspect;      // One that only shows more.
    const char *when;     // The condition under which to use
    json_t *last_resort;  // this one, which may give up messages.
};

// Returns the finding's object, borrowed.
__attribute__((format(printf, 3, 4))) json_t *doctor_report(struct doctor *d, struct finding f,
                                                            const char *format, ...);

// doctor_nodes.c
void doctor_check_waiting(struct doctor *d, const char *why);  // This node does not serve.
void doctor_check_majority(struct doctor *d);
void doctor_check_nodes(struct doctor *d);
// Whether a member runs with an empty or damaged data directory, and waits to be replaced.
bool doctor_awaits_replacement(struct doctor *d, uint32_t node_id);

// doctor_events.c. `facts` is the node's answer to local_health, or NULL.
void doctor_check_events(struct doctor *d, const char *node, json_t *facts);

// doctor_queues.c: applies the rules to each queue that the caller may see, and then calls `done`.
void doctor_check_queues(struct doctor *d, void (*done)(struct doctor *d));

// doctor_links.c
json_t *doctor_links_request(void);  // For every node.
void doctor_check_links(struct doctor *d);

// local_health.c: the certificates that this node uses, with the seconds until each begins and ends. New
// array.
json_t *local_certificates(struct mgmt *c);
