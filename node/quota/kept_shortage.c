// SPDX-License-Identifier: Apache-2.0
// Kept messages give way before this node raises an alarm (docs/reference/kept-messages.md).
//
// Near an alarm, a survey passes through the workers and counts what the replicas here keep. Worker 0 makes a
// cut of it, and sends that to every node, because only a leader can remove them. A lost cut is made again.
// The messages that leaders keep for a slow standby give way by the same rule.
#include "node/base/log.h"
#include "node/base/mem.h"
#include "node/broker/nodes.h"
#include "node/queue/queue_standby.h"
#include "node/quota/parts.h"
#include <stdlib.h>

static const uint64_t LOG_GAP_NS = 60 * NS_PER_S;
enum { WATCH_DISK_PART = 4 };  // `tail` may keep this part of the space that is left before the alarm.

// ---- cutting ----

struct posted_cut {
    struct quota_worker *worker;
    uint32_t node_id;
    struct kept_cut cut;
};

static void cut_on_worker(void *arg)
{
    struct posted_cut *p = arg;
    queue_kept_cut_for_node(p->worker->config->queues, p->node_id, p->cut);
    free(p);
}

static bool keeps(const struct quota_worker *w)
{
    return atomic_load_explicit(&w->shared_keeps, memory_order_relaxed);
}

void quota_shortage_cut(struct quota_service *q, uint32_t node_id, struct kept_cut cut)
{
    for (uint32_t i = 0; i < q->config.workers; i++) {
        if (keeps(&q->workers[i])) {
            struct posted_cut *p = mem_alloc(sizeof(*p));
            *p = (struct posted_cut){.worker = &q->workers[i], .node_id = node_id, .cut = cut};
            q->config.post(q->config.ctx, i, cut_on_worker, p);
        }
    }
}

static void decide(void *service)
{
    struct quota_service *q = service;
    struct quota_shortage *s = &q->shortage;
    const struct kept_census *census = &s->survey.census;
    const uint64_t now = quota_now(&q->workers[0]), count = kept_census_total(census, KEPT_MESSAGES);
    const uint64_t on_disk = kept_census_total(census, KEPT_BYTES), in_memory = count * KEPT_MEMORY_BYTES;
    uint64_t of_disk = kept_margin_step(&s->disk_margin, s->disk, on_disk, s->survey.shed[KEPT_BYTES], now);
    uint64_t of_memory = kept_margin_step(&s->memory_margin, s->memory, in_memory,
                                          s->survey.shed[KEPT_MESSAGES] * KEPT_MEMORY_BYTES, now);
    // A full disk needs every byte. A node that counts none may have replicas that cannot catch up.
    if (!s->is_disk_full && count > 0 && !kept_margin_helps_disk(s->disk, on_disk)) {
        of_disk = 0;
    }
    if (!kept_margin_helps_memory(s->memory, in_memory)) {
        of_memory = 0;
    }
    s->survey_at = now + QUOTA_ROUND_NS;
    if ((of_disk == 0 && of_memory == 0) || now < s->cut_at) {
        return;
    }
    s->cut_at = now + QUOTA_CUT_GAP_NS;
    if (count > 0 && now >= s->log_at) {
        s->log_at = now + LOG_GAP_NS;
        log_warning("the oldest kept messages are removed early, because this node is short of %s",
                    of_disk > 0 ? "disk space" : "memory");
    }
    const uint64_t excess[KEPT_UNITS] = {
        [KEPT_BYTES] = of_disk, [KEPT_MESSAGES] = (of_memory + KEPT_MEMORY_BYTES - 1) / KEPT_MEMORY_BYTES};
    const struct kept_cut cut = kept_census_cut(census, excess);
    quota_shortage_cut(q, q->workers[0].config->cluster.node_id, cut);
    quota_report_send_cut(q, cut);
}

// ---- standbys ----

static void unpin_on_worker(void *worker)
{
    queue_standby_give_way(((struct quota_worker *)worker)->config->queues);
}

static uint64_t pinned_bytes_of(const struct quota_worker *w)
{
    return atomic_load_explicit(&w->shared_pinned_bytes, memory_order_relaxed);
}

// A round that loses one part cannot complete, so all of them go.
static void unpin_if_short(struct quota_service *q, uint64_t now)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < q->config.workers; i++) {
        bytes += pinned_bytes_of(&q->workers[i]);
    }
    if (bytes == 0 || now < q->shortage.standbys_at ||
        kept_margin_step(&(struct kept_margin){0}, q->shortage.disk, bytes, 0, now) == 0) {
        return;
    }
    q->shortage.standbys_at = now + QUOTA_CUT_GAP_NS;
    for (uint32_t i = 0; i < q->config.workers; i++) {
        if (pinned_bytes_of(&q->workers[i]) > 0) {
            q->config.post(q->config.ctx, i, unpin_on_worker, &q->workers[i]);
        }
    }
}

// ---- the survey ----

static void pass_on(void *service);

static void survey_on_worker(void *worker)
{
    struct quota_worker *w = worker;
    queue_kept_survey(w->config->queues, &w->service->shortage.survey, pass_on, w->service);
}

static void pass_on(void *service)
{
    struct quota_service *q = service;
    while (q->shortage.next_worker < q->config.workers) {
        struct quota_worker *w = &q->workers[q->shortage.next_worker++];
        if (keeps(w)) {
            q->config.post(q->config.ctx, w->number, survey_on_worker, w);
            return;
        }
    }
    q->config.post(q->config.ctx, 0, decide, q);
}

static bool needs_survey(const struct quota_service *q)
{
    const struct quota_shortage *s = &q->shortage;
    if (s->disk.bytes < 0) {
        return true;  // A replica that has no room to catch up does not know that its queue keeps.
    }
    if (s->disk.bytes >= s->disk.margin && s->memory.bytes >= s->memory.margin) {
        return false;
    }
    for (uint32_t i = 0; i < q->config.workers; i++) {
        if (keeps(&q->workers[i])) {
            return true;
        }
    }
    return false;
}

void quota_service_set_headroom(struct quota_service *q, struct headroom disk, struct headroom memory,
                                bool is_disk_full, uint64_t now_ns)
{
    struct quota_shortage *s = &q->shortage;
    const struct session_service_config *config = q->workers[0].config;
    s->disk = disk;
    s->memory = memory;
    s->is_disk_full = is_disk_full;
    unpin_if_short(q, now_ns);
    const uint64_t for_watches = disk.bytes > 0 ? (uint64_t)disk.bytes / WATCH_DISK_PART : 0;
    atomic_store_explicit(&q->shared_watch_disk_bytes, for_watches / q->config.workers, memory_order_relaxed);
    if (now_ns < s->survey_at || !config || !needs_survey(q)) {
        return;
    }
    s->survey_at = UINT64_MAX;
    s->survey = (struct kept_survey){.census.at_ms = queue_kept_time_ms(config->queues)};
    s->next_worker = 0;
    pass_on(q);
}
