// SPDX-License-Identifier: Apache-2.0
// Kept messages have only the part of a storage quota that the vhost's other messages leave. They are never
// added to its use, so they cannot stop a publisher. Poison messages are the exception: they count as use,
// and are in no census.
//
// Each worker's walk takes a census of the queues that it leads, and posts it to worker 0. Every node adds up
// the same censuses, arrives at the same cut, and has its own workers apply that in their next walk.
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/quota/parts.h"
#include <stdlib.h>

// Either of its two contents, on the way to a worker's view of a vhost.
struct letter {
    struct quota_worker *to;
    uint32_t from;
    struct kept_census census;
    struct kept_cut cut;
    char vhost[];
};

static struct letter *letter_create(struct quota_worker *to, const struct quota_view *view)
{
    const size_t len = strlen(view->quota.name);
    struct letter *l = mem_zalloc(sizeof(*l) + len + 1);
    l->to = to;
    memcpy(l->vhost, view->quota.name, len + 1);
    return l;
}

static void on_census(void *arg)
{
    struct letter *l = arg;
    struct quota_view *view = quota_view_find(l->to, QUOTA_OF_VHOST, span_str(l->vhost));
    if (view) {
        if (!view->censuses) {
            view->censuses = mem_zalloc(l->to->service->config.workers * sizeof(*view->censuses));
        }
        view->censuses[l->from] = l->census;
    }
    free(l);
}

void quota_kept_post(struct quota_worker *w, struct quota_view *view, const struct kept_census *census)
{
    const bool had_kept = view->has_kept;
    view->has_kept = kept_census_total(census, KEPT_MESSAGES) > 0;
    if (had_kept || view->has_kept) {
        struct letter *l = letter_create(&w->service->workers[0], view);
        l->from = w->number;
        l->census = *census;
        w->service->config.post(w->service->config.ctx, 0, on_census, l);
    }
}

bool quota_kept_own(const struct quota_service *q, const struct quota_view *view, struct kept_census *out)
{
    if (!view->censuses || !quota_limits_storage(&view->quota)) {
        return false;
    }
    *out = (struct kept_census){0};
    for (uint32_t i = 0; i < q->config.workers; i++) {
        kept_census_add(out, &view->censuses[i]);
    }
    return kept_census_total(out, KEPT_MESSAGES) > 0;
}

static void on_cut(void *arg)
{
    struct letter *l = arg;
    struct quota_view *view = quota_view_find(l->to, QUOTA_OF_VHOST, span_str(l->vhost));
    if (view) {
        view->cut = l->cut;
    }
    free(l);
}

static uint64_t excess_of(const struct quota_sample *sample, enum quota_key key, uint64_t kept)
{
    const uint64_t room = sample->limits[key] - min_u64(sample->limits[key], sample->used[key]);
    return kept - min_u64(kept, room);
}

void quota_kept_judge(struct quota_service *q, struct quota_view *view, const struct quota_sample *sample,
                      uint64_t now)
{
    struct kept_census all;
    if (now < view->cut_at || sample->may_count_twice || !quota_kept_own(q, view, &all)) {
        return;
    }
    quota_reported_kept(q, view, &all);
    const uint64_t excess[KEPT_UNITS] = {
        [KEPT_BYTES] = excess_of(sample, QUOTA_MAX_BYTES, kept_census_total(&all, KEPT_BYTES)),
        [KEPT_MESSAGES] = excess_of(sample, QUOTA_MAX_MESSAGES, kept_census_total(&all, KEPT_MESSAGES))};
    const struct kept_cut cut = kept_census_cut(&all, excess);
    if (cut.share == 0) {
        return;
    }
    view->cut_at = now + QUOTA_CUT_GAP_NS;
    for (uint32_t i = 0; i < q->config.workers; i++) {
        if (kept_census_total(&view->censuses[i], KEPT_MESSAGES) > 0) {
            struct letter *l = letter_create(&q->workers[i], view);
            l->cut = cut;
            l->cut.at_ms =
                view->censuses[i].at_ms;  // Its messages are then in the classes that it has counted.
            q->config.post(q->config.ctx, i, on_cut, l);
        }
    }
}
