// SPDX-License-Identifier: Apache-2.0
// Regular expressions from requests, and the quorum queues that a verb is about: those whose names match one, in one
// virtual host or in those that match another. Matching runs on worker 0, so its cost is bounded.
#include "node/base/mem.h"
#include "node/broker/pattern.h"
#include "node/broker/queues.h"
#include "node/broker/vhosts.h"
#include "node/mgmt/walk.h"
#include <stdlib.h>

enum { REQUEST_RESERVE_STEPS = 10 * PATTERN_STEPS_MAX };  // Shared by all names of a request.

struct mgmt_pattern {
    struct pattern pattern;
    struct matcher matcher;
    uint64_t reserve;
    bool has_given_up;
};

struct mgmt_pattern *mgmt_pattern_create(const char *text, enum mgmt_match how)
{
    struct mgmt_pattern *p = mem_alloc(sizeof(*p));
    *p = (struct mgmt_pattern){.reserve = REQUEST_RESERVE_STEPS};
    matcher_init(&p->matcher);
    pattern_init(&p->pattern, text);
    p->pattern.options = how == MGMT_MATCH_REGEX       ? 0
                         : how == MGMT_MATCH_SUBSTRING ? PCRE2_CASELESS | PCRE2_LITERAL
                                                       : PCRE2_CASELESS;
    if (!pattern_compile(&p->pattern)) {
        mgmt_pattern_destroy(p);
        return NULL;
    }
    return p;
}

struct mgmt_pattern *request_pattern(struct mgmt_request *r, const char *text, enum mgmt_match how)
{
    struct mgmt_pattern *p = mgmt_pattern_create(text, how);
    if (!p) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "the pattern '%s' is not a regular expression", text);
    }
    return p;
}

bool mgmt_pattern_has_given_up(const struct mgmt_pattern *p)
{
    return p->has_given_up;
}

void mgmt_pattern_destroy(struct mgmt_pattern *p)
{
    if (p) {
        pattern_deinit(&p->pattern);
        matcher_deinit(&p->matcher);
        free(p);
    }
}

bool mgmt_pattern_matches(struct mgmt_pattern *p, struct span s)
{
    const enum pattern_result result =
        p->has_given_up ? PATTERN_GAVE_UP : pattern_match(&p->matcher, &p->pattern, s, &p->reserve);
    p->has_given_up = result == PATTERN_GAVE_UP;
    return result == PATTERN_MATCH;
}

bool request_pattern_finished(struct mgmt_request *r, const struct mgmt_pattern *p)
{
    if (p->has_given_up) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "the pattern '%s' takes too long to match; simplify it",
                  p->pattern.text);
    }
    return !p->has_given_up;
}

struct pick {
    struct mgmt_request *request;
    struct mgmt_pattern *vhost, *queue;  // Without `vhost`, all vhosts match.
    const char *only_vhost;              // NULL if there is no such restriction.
    struct span vhost_name;              // Of the one that is being walked.
    bool skips_quorum, takes_streams;
    request_queue_fn *each;
    request_queues_done_fn *done;
    void *ctx;
};

static void pick_queue(void *ctx, const struct broker_queue *q)
{
    struct pick *p = ctx;
    const bool is_wanted = queue_has_raft_members(q->target) ? !p->skips_quorum : q->type == QUEUE_STREAM && p->takes_streams;
    if (is_wanted && mgmt_pattern_matches(p->queue, q->name)) {
        p->each(p->ctx, p->vhost_name, q);
    }
}

static bool pick_vhost(void *ctx, struct broker_vhost *v, struct span name)
{
    (void)v;
    struct pick *p = ctx;
    p->vhost_name = name;
    return p->only_vhost ? span_equal(name, span_str(p->only_vhost)) : !p->vhost || mgmt_pattern_matches(p->vhost, name);
}

static void pick_end(void *ctx)
{
    struct pick *p = ctx;
    struct mgmt_request *r = p->request;
    p->done(p->ctx, p->queue && request_pattern_finished(r, p->queue) && (!p->vhost || request_pattern_finished(r, p->vhost)));
    mgmt_pattern_destroy(p->vhost);
    mgmt_pattern_destroy(p->queue);
    free(p);
}

// A pick without a `queue` pattern has been answered.
static void pick_start(struct pick pick)
{
    struct pick *p = mem_alloc(sizeof(*p));
    *p = pick;
    if (p->queue) {
        const struct broker_visitor visitor = {.vhost = pick_vhost, .queue = pick_queue};
        mgmt_walk(p->request->mgmt, p->request->op->name, &visitor, pick_end, p);
    } else {
        pick_end(p);
    }
}

void request_queues(struct mgmt_request *r, const char *type, request_queue_fn *each, request_queues_done_fn *done,
                    void *ctx)
{
    struct pick p = {.request = r,
                     .skips_quorum = strcmp(type, "stream") == 0,
                     .takes_streams = strcmp(type, "quorum") != 0,
                     .each = each,
                     .done = done,
                     .ctx = ctx};
    if (p.takes_streams && !p.skips_quorum && strcmp(type, "all") != 0) {
        mgmt_fail(r, RC_INVALID, EXIT_USAGE, "type %s is not supported. Try one of all, quorum, stream.", type);
    } else {
        p.vhost = request_pattern(r, request_option(r, "vhost-pattern", ".*"), MGMT_MATCH_REGEX);
        p.queue = p.vhost ? request_pattern(r, request_option(r, "queue-pattern", ".*"), MGMT_MATCH_REGEX) : NULL;
    }
    pick_start(p);
}

void request_queues_named(struct mgmt_request *r, const char *vhost, const char *pattern, request_queue_fn *each,
                          request_queues_done_fn *done, void *ctx)
{
    pick_start((struct pick){.request = r,
                             .queue = request_pattern(r, pattern, MGMT_MATCH_REGEX),
                             .only_vhost = vhost,
                             .each = each,
                             .done = done,
                             .ctx = ctx});
}
