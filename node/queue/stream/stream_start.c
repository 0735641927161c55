// SPDX-License-Identifier: Apache-2.0
// Starts a worker's replicas a few at a time. Opening shares a thread with writing, so a stream that is open
// would otherwise wait behind all the others. A stream that a client asks for, or whose grant changes, goes
// first.
#include "node/queue/stream/stream_replica.h"

enum {
    OPENING_MAX = 16,
    OPENING_WANTED_MAX = 64,  // With the streams that clients have asked for.
};

static bool is_stale_log(void *ctx, struct chunklog_id id)
{
    const struct stream_service *s = ctx;
    const struct stream *st = map_get(&s->streams, id.stream);
    return s->config.worker_of(s->config.ctx, id.stream) == s->config.worker &&
           (st == NULL || stream_own_replica_id(st) != id.replica);
}

void stream_service_start(struct stream_service *s, bool may_sweep)
{
    s->is_started = s->is_starting = true;
    s->may_sweep = may_sweep;
    uint32_t pos = 0;
    uint64_t newest_replica = 0;
    for (struct stream *st; (st = map_next(&s->streams, &pos, NULL, NULL)) != NULL;) {
        const int position = stream_member_position(&st->grant, s->config.node_id);
        if (position >= 0 && st->grant.members[position].replica_id > newest_replica) {
            newest_replica = st->grant.members[position].replica_id;
        }
        if (stream_own_replica_id(st) != 0) {
            list_add_tail(&s->unstarted, &st->in_unstarted);
        }
    }
    if (may_sweep) {
        chunk_store_assume_used(s->store, newest_replica);
    }
}

bool stream_service_has_started_all(const struct stream_service *s)
{
    return s->is_started && list_is_empty(&s->unstarted);
}

bool stream_start_is_due(const struct stream_service *s)
{
    return s->is_starting && chunk_store_opening(s->store) < OPENING_MAX;
}

void stream_start_soon(struct stream *st)
{
    struct stream_service *s = st->service;
    if (list_is_empty(&st->in_unstarted)) {
        return;
    }
    list_remove(&st->in_unstarted);
    if (chunk_store_opening(s->store) < OPENING_WANTED_MAX) {
        stream_apply_to_replica(st);
    } else {
        list_add_head(&s->unstarted, &st->in_unstarted);
    }
}

void stream_start_some(struct stream_service *s)
{
    if (stream_start_is_due(s) && list_is_empty(&s->unstarted)) {
        s->is_starting = false;
        chunk_store_end_start(s->store);
        if (s->may_sweep) {
            chunk_store_sweep(s->store, is_stale_log, s);
        }
    }
    while (stream_start_is_due(s) && !list_is_empty(&s->unstarted)) {
        stream_apply_to_replica(list_entry(list_pop(&s->unstarted), struct stream, in_unstarted));
    }
}
