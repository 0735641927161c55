// SPDX-License-Identifier: Apache-2.0
// Adds the reports to this node's own sums, decides which vhosts are over their quota, and tells the workers.
// Every node decides by itself, from the same numbers. Worker 0.
#include "node/base/escape.h"
#include "node/base/log.h"
#include "node/base/minmax.h"
#include "node/broker/nodes.h"
#include "node/broker/queues.h"
#include "node/broker/vhosts.h"
#include "node/quota/parts.h"

static const uint64_t JUDGE_GAP_NS = 25 * NS_PER_MS;  // Reports that come closer together are judged as one.

// ---- telling ----

struct election {
    const struct quota_service *service;
    uint32_t own_id;
    bool has_lower;
};

static void note_node(void *ctx, const struct broker_node *n)
{
    struct election *e = ctx;
    const struct quota_service_config *config = &e->service->config;
    e->has_lower |= n->node_id < e->own_id && config->is_alive(config->ctx, n->node_id);
}

// The living node with the lowest id speaks for all.
static void announce(struct quota_service *q, const struct quota_view *view, bool is_over)
{
    const struct session_service_config *config = q->workers[0].config;
    struct election e = {.service = q, .own_id = config->cluster.node_id};
    broker_node_each(config->broker, note_node, &e);
    if (!e.has_lower) {
        q->config.announce(q->config.ctx, view->quota.name, view->state.key, is_over);
    }
}

void quota_tell_cleared(struct quota_service *q, const struct quota_view *view)
{
    log_notice("vhost '%s' is no longer over its quota", escape_name(span_str(view->quota.name)).text);
    announce(q, view, false);
}

static void tell_exceeded(struct quota_service *q, const struct quota_view *view)
{
    const enum quota_key key = view->state.key;
    log_warning("vhost '%s' is over its quota: it uses %llu, and %s is %lld; its publishers are %s",
                escape_name(span_str(view->quota.name)).text, (unsigned long long)view->status.used[key],
                quota_key_name(key), (long long)view->quota.limits[key],
                view->rule.rejects ? "refused" : "blocked");
    announce(q, view, true);
}

// ---- judging ----

struct total {
    struct quota_use sum;
    bool is_over_elsewhere;
};

static void add_use(void *ctx, const struct quota_use *use)
{
    struct total *t = ctx;
    for (enum quota_key key = 0; key < QUOTA_KEYS; key++) {
        if ((int)key < QUOTA_STORAGE_KEYS) {
            t->sum.used[key] += use->used[key];
        } else {
            t->sum.used[key] = max_u64(t->sum.used[key], use->used[key]);
        }
    }
    t->sum.queues += use->queues;
    t->sum.is_throttling |= use->is_throttling;
    t->is_over_elsewhere |= use->level != QUOTA_WITHIN && use->version == t->sum.version;
}

// Returns whether the workers have to be told.
static bool judge_one(struct quota_service *q, struct quota_view *view, uint64_t now)
{
    struct total t = {.sum = quota_own_use(q, view)};
    quota_reported_each(q, view, add_use, &t);
    memcpy(view->status.used, t.sum.used, sizeof(t.sum.used));
    view->status.is_throttling = t.sum.is_throttling;
    if (view->quota.owner != QUOTA_OF_VHOST) {
        return false;
    }
    const struct broker_vhost *v =
        broker_vhost_find(q->workers[0].config->broker, span_str(view->quota.name));
    struct quota_sample sample = {.may_count_twice = v && t.sum.queues > broker_vhost_queue_count(v),
                                  .may_miss_queue = v && t.sum.queues < broker_vhost_queue_count(v),
                                  .is_over_elsewhere = t.is_over_elsewhere};
    for (enum quota_key key = 0; (int)key < QUOTA_STORAGE_KEYS; key++) {
        sample.limits[key] = view->quota.has[key] ? (uint64_t)view->quota.limits[key] : QUOTA_UNLIMITED;
        sample.used[key] = t.sum.used[key];
    }
    quota_kept_judge(q, view, &sample, now);
    const bool was_over = view->state.level != QUOTA_WITHIN;
    quota_state_step(&view->state, &sample, now);
    const bool is_over = view->state.level != QUOTA_WITHIN;
    view->status.level = view->state.level;
    view->status.key = view->state.key;
    if (is_over && !was_over) {
        tell_exceeded(q, view);
    } else if (was_over && !is_over) {
        quota_tell_cleared(q, view);
    }
    const uint32_t verdict = is_over ? view->state.level + 256 * view->state.key : QUOTA_WITHIN;
    return atomic_exchange_explicit(&view->account->shared_verdict, verdict, memory_order_relaxed) != verdict;
}

void quota_judge(struct quota_service *q)
{
    struct quota_worker *w = &q->workers[0];
    q->judge_at = UINT64_MAX;
    q->judged_at = quota_now(w);
    quota_reports_expire(q);
    bool has_news = false;
    uint32_t pos = 0;
    for (struct quota_view *view; (view = map_next(&w->views, &pos, NULL, NULL));) {
        has_news |= judge_one(q, view, q->judged_at);
    }
    if (has_news) {
        quota_views_follow_verdicts(w);
        for (uint32_t i = 1; i < q->config.workers; i++) {
            q->config.post(q->config.ctx, i, quota_views_follow_verdicts, &q->workers[i]);
        }
    }
}

void quota_judge_soon(struct quota_service *q)
{
    q->judge_at = q->judged_at + JUDGE_GAP_NS;
}

void quota_worker_has_summed(void *worker)
{
    struct quota_worker *w = worker;
    struct quota_service *q = w->service;
    w->has_summed = true;
    for (uint32_t i = 0; i < q->config.workers; i++) {
        if (!q->workers[i].has_summed) {
            return;
        }
    }
    quota_report_send(q);
    quota_judge_soon(q);
}

// ---- rates ----

static void count_rates_of(struct quota_view *view, uint64_t elapsed_ms)
{
    const struct quota_meter *meter = view->rule.meter;
    for (enum rate_unit unit = 0; unit < RATE_UNITS; unit++) {
        const uint64_t total = atomic_load_explicit(&meter->shared_published[unit], memory_order_relaxed);
        const int64_t gained = (int64_t)(total - view->counted[unit]);  // Refunds can make it negative.
        view->status.own_rates[unit] =
            gained > 0 ? ((uint64_t)gained * MS_PER_S + elapsed_ms / 2) / elapsed_ms : 0;
        view->counted[unit] = total;
    }
    const uint64_t throttled_ns = atomic_load_explicit(&meter->shared_throttled_ns, memory_order_relaxed);
    view->is_throttling_here = throttled_ns != view->counted_throttled_ns ||
                               atomic_load_explicit(&meter->queue.shared_queued, memory_order_relaxed) > 0;
    view->counted_throttled_ns = throttled_ns;
}

void quota_count_rates(struct quota_service *q)
{
    struct quota_worker *w = &q->workers[0];
    const uint64_t now = quota_now(w), elapsed_ns = now - q->second_at;
    if (elapsed_ns < NS_PER_S - QUOTA_ROUND_NS / 2) {
        return;
    }
    q->second_at = now;
    uint32_t pos = 0;
    for (struct quota_view *view; (view = map_next(&w->views, &pos, NULL, NULL));) {
        count_rates_of(view, elapsed_ns / NS_PER_MS);
    }
}
