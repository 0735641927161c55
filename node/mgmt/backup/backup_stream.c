// SPDX-License-Identifier: Apache-2.0
// backup_read for a stream. Committed chunks never change, so the cursor is all the state there is: the next
// offset, the last chunk to be saved and the end of the stream, as they were at the first request.
//
// The stored offsets and sequences are read before the end is fixed. They can then only be behind the saved
// messages, which repeats a message at worst; a sequence that was ahead would make a publisher skip some.
#include "node/mgmt/backup/backup.h"
#include "node/mgmt/streams/stream_request.h"
#include "node/queue/stream/stream_copy.h"
#include "node/queue/stream/stream_tracking.h"
#include <stdlib.h>

enum { STATS_MS = 10000 };

struct reading {
    struct mgmt_request *request;
    uint64_t stream, next, last, end, messages;
    struct stream_reader *reader;
    struct mgmt_timer timer;
    struct buf batch;
};

static void finish(struct reading *g, enum rc rc)
{
    if (g->reader) {
        mgmt_timer_cancel(&g->timer);
        stream_reader_close(g->reader);
    }
    if (rc == RC_OK) {  // The offsets behind the last message stay used.
        stream_copy_encode(&(struct stream_copy){.first_offset = g->end}, &g->batch);
    }
    if (rc == RC_OK || rc == RC_MORE) {
        json_t *cursor = rc == RC_OK ? NULL
                                     : json_sprintf("%llu:%llu:%llu", (unsigned long long)g->next,
                                                    (unsigned long long)g->last, (unsigned long long)g->end);
        const bool is_unused = g->end == 0;
        mgmt_answer(g->request,
                    backup_batch_answer(is_unused ? span_str("") : buf_span(&g->batch), g->messages, cursor));
    } else {
        mgmt_fail(g->request, rc == RC_NOT_FOUND ? rc : RC_NOT_CONNECTED, EXIT_UNAVAILABLE,
                  "the stream cannot be read: %s", rc_text(rc));
    }
    buf_deinit(&g->batch);
    free(g);
}

// Retention may have deleted everything up to the last chunk meanwhile.
static void on_opened(void *ctx, uint64_t offset)
{
    struct reading *g = ctx;
    if (offset > g->last) {
        finish(g, RC_OK);
    }
}

static void on_readable(void *ctx)
{
    struct reading *g = ctx;
    for (const struct stream_chunk *c; (c = stream_reader_peek(g->reader));
         stream_reader_advance(g->reader)) {
        if (c->first_offset <= g->last) {
            stream_copy_encode(&(struct stream_copy){.first_offset = c->first_offset,
                                                     .timestamp_ms = c->timestamp_ms,
                                                     .records = c->records,
                                                     .entries = c->entries,
                                                     .bloom = c->bloom,
                                                     .data = span_of(c->data, c->data_bytes)},
                               &g->batch);
            g->messages += c->records;
        }
        g->next = c->first_offset + c->records;
        if (g->next > g->last || g->batch.len >= BACKUP_BATCH_BYTES) {
            finish(g, g->next > g->last ? RC_OK : RC_MORE);
            return;
        }
    }
}

static void on_ended(void *ctx, enum rc rc)
{
    finish(ctx, rc);
}

static void on_timeout(void *ctx)
{
    finish(ctx, RC_TIMEOUT);
}

static void read_chunks(struct reading *g)
{
    static const struct stream_reader_callbacks callbacks = {on_opened, on_readable, on_ended};
    const struct stream_reader_options options = {.start = {.kind = STREAM_START_OFFSET, .offset = g->next}};
    g->reader = stream_reader_open(request_streams(g->request), g->stream, &options, &callbacks, g);
    mgmt_after(g->request->mgmt, request_left_ms(g->request), on_timeout, g, &g->timer);
}

static void on_stats(void *ctx, enum rc rc, const struct stream_stats *stats)
{
    struct reading *g = ctx;
    g->end = stats->committed_end;
    if (rc != RC_OK || stats->committed_chunk_id < (int64_t)stats->first_offset) {
        finish(g, rc);
        return;
    }
    g->last = (uint64_t)stats->committed_chunk_id;
    read_chunks(g);
}

static void on_tracking(void *ctx, enum rc rc, const struct stream_tracked *items, uint32_t count)
{
    struct reading *g = ctx;
    if (rc != RC_OK) {
        finish(g, rc);
        return;
    }
    struct buf tracking = {0};
    for (uint32_t i = 0; i < count; i++) {
        tracking_item_encode(
            &(struct tracking_item){.kind = items[i].is_offset ? TRACKING_OFFSET : TRACKING_SEQUENCE,
                                    .key = items[i].reference,
                                    .value = items[i].value},
            &tracking);
    }
    stream_copy_encode(&(struct stream_copy){.tracking = buf_span(&tracking)}, &g->batch);
    buf_deinit(&tracking);
    stream_query_stats(request_streams(g->request), g->stream, 0, STATS_MS, on_stats, g);
}

void backup_read_stream(struct mgmt_request *r, uint64_t stream)
{
    struct reading *g = mem_alloc(sizeof(*g));
    *g = (struct reading){.request = r, .stream = stream};
    if (!request_arg(r, 0)) {
        stream_query_tracking(request_streams(r), stream, on_tracking, g);
        return;
    }
    char *rest;
    g->next = strtoull(request_arg(r, 0), &rest, 10);
    g->last = strtoull(rest + (*rest == ':'), &rest, 10);
    g->end = strtoull(rest + (*rest == ':'), NULL, 10);
    read_chunks(g);
}
