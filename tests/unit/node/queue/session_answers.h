// SPDX-License-Identifier: Apache-2.0
// Sessions in the world of queue_world.h that keep what they are told.
#pragma once
#include "tests/unit/node/queue_world.h"

struct answers {
    uint32_t gets, purges, lost, ended, settled, delivered, infos;
    uint64_t token, ready, purged, number;
    uint32_t acquired, failed;
    bool was_empty, is_deleted, is_refusing;  // Refusing: closes its session instead of taking a message.
    enum rc rc;
    struct queue_info info;
};

static inline void a_get(void *ctx, struct queue_session *s, uint64_t token, enum rc rc,
                         const struct queue_message *m, uint64_t ready)
{
    struct answers *a = ctx;
    a->gets++;
    a->token = token;
    a->rc = rc;
    a->ready = ready;
    a->was_empty = m == NULL;
    a->number = m ? m->number : 0;
    a->acquired = m ? m->acquired_count : 0;
    if (m && a->is_refusing) {
        queue_session_close(s, QUEUE_END_DISCONNECTED);
    }
}

static inline void a_purge(void *ctx, struct queue_session *s, uint64_t token, uint64_t count)
{
    ((struct answers *)ctx)->purges++;
    ((struct answers *)ctx)->purged = count;
}

static inline void a_lost(void *ctx, struct queue_session *s, uint32_t consumer)
{
    ck_assert_uint_eq(((struct answers *)ctx)->ended, 0);
    ((struct answers *)ctx)->lost++;
}

static inline void a_ended(void *ctx, struct queue_session *s, bool is_deleted)
{
    ((struct answers *)ctx)->ended++;
    ((struct answers *)ctx)->is_deleted = is_deleted;
}

static inline void a_settled(void *ctx, struct queue_session *s, uint64_t through, const uint64_t *rejected,
                             uint32_t count)
{
    ((struct answers *)ctx)->settled = (uint32_t)through;
}

static inline void a_deliver(void *ctx, struct queue_session *s, uint32_t consumer,
                             const struct queue_message *m)
{
    struct answers *a = ctx;
    a->delivered++;
    a->number = m->number;
    a->acquired = m->acquired_count;
    a->failed = m->delivery_count;
    if (a->is_refusing) {
        queue_session_close(s, QUEUE_END_DISCONNECTED);
    }
}

static inline void a_info(void *ctx, enum rc rc, const struct queue_info *info)
{
    struct answers *a = ctx;
    a->infos++;
    a->rc = rc;
    a->info = *info;
}

static inline struct queue_session *open_on(struct world *w, uint32_t node, struct answers *a)
{
    static const struct queue_callbacks cb = {.settled = a_settled,
                                              .deliver = a_deliver,
                                              .get_done = a_get,
                                              .purge_done = a_purge,
                                              .consumer_lost = a_lost,
                                              .ended = a_ended};
    struct queue_target t = world_target();
    return queue_session_open(w->hosts[node].q, &t, &cb, a);
}

static inline void publish(struct queue_session *s, const char *body)
{
    struct span key = span_str("k");
    struct queue_publish m = {
        .routing_keys = &key, .routing_keys_count = 1, .body = span_str(body), .expiry_ms = -1};
    (void)queue_session_publish(s, &m);
}

static inline void consume(struct queue_session *s, uint32_t prefetch)
{
    struct queue_consume c = {.consumer = 1, .prefetch = prefetch, .tag = span_str("t")};
    queue_session_consume(s, &c);
}
