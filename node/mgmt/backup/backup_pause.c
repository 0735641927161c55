// SPDX-License-Identifier: Apache-2.0
// The node's side of saving and restoring pauses. A backup learns of each one when it reads the queue
// (backup.c).
#include "node/base/decimal.h"
#include "node/base/feature.h"
#include "node/base/minmax.h"
#include "node/broker/policies/level_hold.h"
#include "node/mgmt/backup/backup.h"
#include "node/mgmt/queues/pause_queue.h"
#include "node/mgmt/queues/queue_stats.h"
#include "node/mgmt/walk.h"
#include <stdlib.h>

// ---- backup_pause_probe: whether any queue is paused, on which the version of the file depends ----

struct probe {
    struct mgmt_request *request;
    struct queue_stats_table *stats;
    bool has_paused;
};

static void answer_probe(struct mgmt_request *r, bool has_paused)
{
    mgmt_answer(r, json_pack("{s:i, s:b}", "exit", EXIT_OK, "has_paused", has_paused));
}

static void look_at_queue(void *ctx, const struct broker_queue *q)
{
    struct probe *p = ctx;
    struct queue_stats s;
    queue_stats_get(p->stats, q->target->group, &s);
    p->has_paused |= s.values[STAT_PAUSED_UNTIL_MS] != 0;
}

static void on_walked(void *ctx)
{
    struct probe *p = ctx;
    answer_probe(p->request, p->has_paused);
    queue_stats_destroy(p->stats);
    free(p);
}

static void on_stats(void *ctx, struct queue_stats_table *stats)
{
    struct probe *p = mem_alloc(sizeof(*p));
    *p = (struct probe){.request = ctx, .stats = stats};
    mgmt_walk(p->request->mgmt, "backup", &(struct broker_visitor){.queue = look_at_queue}, on_walked, p);
}

static void backup_pause_probe(struct mgmt_request *r)
{
    if (feature_is_enabled(FEATURE_QUEUE_PAUSE, broker_level(r->mgmt->broker))) {
        queue_stats_collect(r, &(struct queue_stats_wanted){.mask = STAT_BITS(STAT_PAUSED_UNTIL_MS, 1)},
                            on_stats, r);
    } else {
        answer_probe(r, false);
    }
}

// ---- restore_pause ----

static void restore_pause(struct mgmt_request *r)
{
    const struct broker_queue *q = request_backup_queue(r);
    if (!q) {
        return;
    }
    const uint64_t now_ms = (uint64_t)host_time_ms(r->mgmt->config.host);
    uint64_t until_ms = 0;
    if (!decimal_parse(request_name(r, 0), INT64_MAX, &until_ms)) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "the deadline of its pause is not valid");
    } else if (until_ms == QUEUE_PAUSED_UNTIL_RESUMED) {
        request_pause_queue(r, q, QUEUE_PAUSE_UNTIL_RESUMED);
    } else if (until_ms > now_ms) {
        request_pause_queue(r, q, min_u64(until_ms - now_ms, QUEUE_PAUSE_MAX_MS));
    } else {
        mgmt_answer(r, json_pack("{s:i, s:b}", "exit", EXIT_OK, "is_over", true));
    }
}

static const struct mgmt_op ops[] = {
    {.name = "backup_pause_probe", .run = backup_pause_probe, .flags = MGMT_INTERNAL},
    {.name = "restore_pause",
     .run = restore_pause,
     .usage = "UNTIL",
     .flags = MGMT_INTERNAL | MGMT_IN_VHOST | MGMT_CHANGES | MGMT_KEEPS_METADATA},
};
MGMT_SUBJECT(mgmt_backup_pause_ops, NULL, ops);
