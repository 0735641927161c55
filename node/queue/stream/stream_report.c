// SPDX-License-Identifier: Apache-2.0
#include "node/queue/stream/stream_report.h"
#include "node/queue/stream/stream_replica.h"

static void add_log(const struct stream_replica *r, struct stream_report *out)
{
    const struct chunklog_status *log = chunklog_status(r->log);
    const uint64_t first = log->base.end_offset, end = log->committed.end_offset;
    out->messages = end > first ? end - first : 0;
    const int position = stream_member_position(&r->stream->grant, r->service->config.node_id);
    out->is_open = true;
    out->cannot_vote = !log->is_complete || position < 0 || !r->stream->grant.members[position].is_voter;
    out->waits_for_absent = election_waits_for_absent(r);
    out->is_damaged = r->repair != NULL || r->broken_through > log->base.index;
    out->lost_chunks = r->lost_chunks;
    out->lost_messages = r->lost_messages;
    out->bytes = log->bytes;
    out->segments = log->segments;
    for (uint32_t i = 0; out->is_leader && i < r->feeds_count; i++) {
        const uint64_t stored = r->ops->stored_by(r->engine, i);
        if (stored + out->lag_chunks < log->committed.index) {
            out->lag_chunks = log->committed.index - stored;
        }
        out->readers += r->feeds[i].readers;
    }
}

void stream_report_each(struct stream_service *s, void (*each)(void *ctx, const struct stream_report *report),
                        void *ctx)
{
    uint32_t position = 0;
    for (const struct stream *st; (st = map_next(&s->streams, &position, NULL, NULL));) {
        const struct stream_replica *r = st->replica;
        if (!r) {
            continue;
        }
        struct stream_report report = {.vhost = span_of(st->names, st->vhost_len),
                                       .name = span_of(st->names + st->vhost_len, st->name_len),
                                       .is_leader = r->engine && replica_is_ready_leader(r),
                                       .has_leader = stream_reachable_leader(st) != 0,
                                       .epoch = st->grant.epoch,
                                       .readers = r->readers_count};
        for (uint32_t i = 0; i < st->grant.members_count; i++) {
            report.is_degraded |= !stream_node(s, st->grant.members[i].node_id).is_alive;
        }
        if (r->engine) {
            add_log(r, &report);
        }
        each(ctx, &report);
    }
}

const struct stream_counters *stream_counters(const struct stream_service *s)
{
    return &s->counters;
}
