// SPDX-License-Identifier: Apache-2.0
// Keeps a worker's views, and with them the rules of its sessions, in step with the broker's quotas and with
// the verdicts of worker 0.
#include "node/base/mem.h"
#include "node/quota/parts.h"
#include <stdio.h>
#include <stdlib.h>

enum { REASON_NAME_BYTES = 200 };  // A longer vhost name is cut, so that the reason keeps its key.

// `to` takes 256 bytes.
static struct span id_of(uint8_t *to, enum quota_owner owner, struct span name)
{
    assert(name.len > 0 && name.len <= UINT8_MAX);
    to[0] = (uint8_t)owner;
    memcpy(to + 1, name.ptr, name.len);
    return span_of(to, 1 + name.len);
}

struct quota_view *quota_view_find(const struct quota_worker *w, enum quota_owner owner, struct span name)
{
    if (map_count(&w->views) == 0 || name.len == 0 || name.len > UINT8_MAX) {
        return NULL;
    }
    uint8_t id[1 + UINT8_MAX];
    return map_get_bytes(&w->views, id_of(id, owner, name));
}

// ---- accounts ----

static struct quota_account *account_hold(struct quota_service *q, struct span id)
{
    pthread_mutex_lock(&q->mutex);
    struct quota_account *a = map_get_bytes(&q->accounts, id);
    if (!a) {
        a = mem_zalloc(sizeof(*a) + q->config.workers * sizeof(struct quota_part));
        rate_queue_init(&a->meter.queue);
        map_put_bytes(&q->accounts, id, a);
    }
    a->holders++;
    pthread_mutex_unlock(&q->mutex);
    return a;
}

static void account_release(struct quota_service *q, struct span id, struct quota_account *a)
{
    pthread_mutex_lock(&q->mutex);
    if (--a->holders == 0) {
        rate_queue_deinit(&a->meter.queue);
        free(map_remove_bytes(&q->accounts, id));
    }
    pthread_mutex_unlock(&q->mutex);
}

// ---- verdicts ----

// Returns whether the rule has changed.
static bool follow_verdict(struct quota_view *view)
{
    const uint32_t shared = atomic_load_explicit(&view->account->shared_verdict, memory_order_relaxed);
    const uint32_t verdict = quota_limits_storage(&view->quota) ? shared : QUOTA_WITHIN;
    if (verdict == view->verdict) {
        return false;
    }
    view->verdict = verdict;
    view->rule.level = verdict % 256;
    const char *name = view->quota.name;
    size_t len = strnlen(name, REASON_NAME_BYTES);
    while (len > 0 && ((uint8_t)name[len] & 0xC0) == 0x80) {
        len--;  // No character is cut in two.
    }
    snprintf(view->rule.reason, sizeof(view->rule.reason), "vhost '%.*s%s' is over its quota of %s", (int)len,
             name, name[len] ? "..." : "", quota_key_name(verdict / 256));
    return true;
}

void quota_views_follow_verdicts(void *worker)
{
    struct quota_worker *w = worker;
    bool has_changed = false;
    uint32_t pos = 0;
    for (struct quota_view *view; (view = map_next(&w->views, &pos, NULL, NULL));) {
        has_changed |= follow_verdict(view);
    }
    if (has_changed) {
        session_service_quotas_changed(w->sessions);
    }
}

// ---- the broker's quotas ----

static struct quota_view *view_create(struct quota_worker *w, const struct broker_quota *quota)
{
    const struct span name = span_str(quota->name);
    struct quota_view *view = mem_zalloc(sizeof(*view) + 1 + name.len + 1);
    view->id = id_of((uint8_t *)(view + 1), quota->owner, name);
    view->account = account_hold(w->service, view->id);
    view->rule.meter = &view->account->meter;
    quota_waits_init(&view->rule.waits, w->sessions);
    map_put_bytes(&w->views, view->id, view);
    return view;
}

static void follow_rates(struct quota_worker *w, struct quota_view *view)
{
    for (enum rate_unit unit = 0; unit < RATE_UNITS; unit++) {
        const uint64_t rate = (uint64_t)view->quota.limits[QUOTA_STORAGE_KEYS + unit];
        if (rate != view->rule.rates[unit]) {
            view->rule.rates[unit] = rate;
            view->rule.rates_version = ++w->rates_versions;
        }
    }
}

static void follow_quota(void *worker, const struct broker_quota *quota)
{
    struct quota_worker *w = worker;
    struct quota_view *view = quota_view_find(w, quota->owner, span_str(quota->name));
    if (!view) {
        view = view_create(w, quota);
    }
    view->quota = *quota;
    view->cut.share = 0;  // It may have been made for lower limits.
    view->quota.name = (const char *)view->id.ptr + 1;
    view->rule.rejects = quota->overflow == QUOTA_OVERFLOW_REJECT;
    const uint64_t rates_version = view->rule.rates_version;
    follow_rates(w, view);
    // Every worker does this, because one that has learnt of the change later has charged at the old rate.
    for (enum rate_unit unit = 0; view->rule.rates_version != rates_version && unit < RATE_UNITS; unit++) {
        rate_forgive(&view->rule.meter->queue.buckets[unit], quota_now(w));
    }
    follow_verdict(view);
    w->storage_views += quota_limits_storage(quota);
}

static void view_free(struct quota_worker *w, struct quota_view *view)
{
    if (view->state.level != QUOTA_WITHIN) {
        quota_tell_cleared(w->service, view);
    }
    assert(view->rule.waits.count == 0);
    quota_walk_forget(w, view);
    account_release(w->service, view->id, view->account);
    free(view->censuses);
    free(view);
}

void quota_views_follow_broker(struct quota_worker *w)
{
    struct broker *b = w->config->broker;
    w->quotas_version = broker_quotas_version(b);
    struct buf gone = {0};  // struct quota_view *
    uint32_t pos = 0;
    for (struct quota_view *view; (view = map_next(&w->views, &pos, NULL, NULL));) {
        if (!broker_quota_find(b, view->quota.owner, span_str(view->quota.name))) {
            buf_bytes(&gone, (const void *)&view, sizeof(struct quota_view *));
            map_remove_bytes(&w->views, view->id);
        }
    }
    w->storage_views = 0;
    broker_quota_each(b, follow_quota, w);
    session_service_quotas_changed(w->sessions);
    for (size_t i = 0; i < gone.len / sizeof(struct quota_view *); i++) {
        view_free(w, ((struct quota_view **)gone.ptr)[i]);
    }
    buf_deinit(&gone);
}
