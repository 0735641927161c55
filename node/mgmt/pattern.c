// SPDX-License-Identifier: Apache-2.0
// The quorum queues that a verb is about: those whose names match a regular expression, in one virtual host or in
// those that match another.
#define PCRE2_CODE_UNIT_WIDTH 8
#include "node/mgmt/operation.h"
#include <pcre2.h>

// NULL: it does not compile (answered).
static pcre2_code *compile(struct ctl_request *r, const char *text)
{
    int error;
    PCRE2_SIZE at;
    pcre2_code *code = pcre2_compile((PCRE2_SPTR)text, PCRE2_ZERO_TERMINATED, 0, &error, &at, NULL);
    if (!code) {
        ctl_error(r, EXIT_DATAERR, "the pattern '%s' is not a regular expression", text);
    }
    return code;
}

static bool matches(const pcre2_code *code, struct span s)
{
    pcre2_match_data *m = pcre2_match_data_create(1, NULL);
    const int n = pcre2_match(code, s.ptr ? s.ptr : (PCRE2_SPTR) "", s.len, 0, 0, m, NULL);
    pcre2_match_data_free(m);
    return n >= 0;
}

struct pick {
    pcre2_code *vhost, *queue;  // vhost NULL: whatever is walked.
    struct span vhost_name;
    request_queue_fn *each;
    void *ctx;
};

static void pick_queue(void *ctx, const struct broker_queue *q)
{
    struct pick *p = ctx;
    if (q->type == QUEUE_QUORUM && matches(p->queue, q->name)) {
        p->each(p->ctx, p->vhost_name, q);
    }
}

static void pick_vhost(void *ctx, struct broker_vhost *v, struct span name)
{
    struct pick *p = ctx;
    if (!p->vhost || matches(p->vhost, name)) {
        p->vhost_name = name;
        broker_queue_each(v, pick_queue, p);
    }
}

bool request_queues(struct ctl_request *r, request_queue_fn *each, void *ctx)
{
    struct pick p = {.vhost = compile(r, request_option(r, "vhost-pattern", ".*")), .each = each, .ctx = ctx};
    p.queue = p.vhost ? compile(r, request_option(r, "queue-pattern", ".*")) : NULL;
    if (p.queue) {
        broker_vhost_each(r->ctl->broker, pick_vhost, &p);
    }
    const bool ok = p.queue != NULL;
    pcre2_code_free(p.vhost);
    pcre2_code_free(p.queue);
    return ok;
}

bool request_queues_named(struct ctl_request *r, const char *vhost, const char *pattern, request_queue_fn *each, void *ctx)
{
    struct pick p = {.queue = compile(r, pattern), .each = each, .ctx = ctx};
    if (!p.queue) {
        return false;
    }
    if (vhost) {
        struct broker_vhost *v = broker_vhost_find(r->ctl->broker, span_str(vhost));
        p.vhost_name = span_str(vhost);
        if (v) {
            broker_queue_each(v, pick_queue, &p);
        }
    } else {
        broker_vhost_each(r->ctl->broker, pick_vhost, &p);
    }
    pcre2_code_free(p.queue);
    return true;
}
