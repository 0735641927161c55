// SPDX-License-Identifier: Apache-2.0
// Exports a stream as copies of its chunks. Committed chunks never change, so the cursor is all the state
// there is: the next offset, the last chunk to be saved and the end of the stream, as they were at the first
// request.
//
// The stored offsets and sequences are read before the end is fixed. They can then only be behind the saved
// messages, which repeats a message at worst; a sequence that was ahead would make a publisher skip some.
#include "node/base/mem.h"
#include "node/queue/stream/stream_copy.h"
#include "node/queue/stream/stream_driver.h"
#include "node/queue/stream/stream_tracking.h"
#include "node/queue/stream_admin.h"
#include <stdio.h>
#include <stdlib.h>

static const char AFTER_POSITIONS[] = "stream:";  // With the id, the cursor that follows the positions.

struct reading {
    struct queue_export handle;  // First, so that it converts to the whole.
    struct stream_service *service;
    uint64_t stream, next, last, end, messages;
    struct stream_query *query;  // At most one of these two is under way.
    struct stream_reader *reader;
    size_t bytes_max;
    bool wants_positions_only;
    struct buf batch;
    queue_batch_fn *done;
    void *ctx;
};

static void release(struct queue_export *handle)
{
    struct reading *g = (struct reading *)handle;
    if (g->query) {
        stream_query_cancel(g->query);
    }
    if (g->reader) {
        stream_reader_close(g->reader);
    }
    buf_deinit(&g->batch);
    free(g);
}

// RC_MORE: another batch follows.
static void finish(struct reading *g, enum rc rc)
{
    if (rc == RC_OK) {  // The offsets behind the last message stay used.
        stream_copy_encode(&(struct stream_copy){.first_offset = g->end}, &g->batch);
    }
    char cursor[64];
    snprintf(cursor, sizeof(cursor), "%llu:%llu:%llu", (unsigned long long)g->next,
             (unsigned long long)g->last, (unsigned long long)g->end);
    const bool is_unused = g->end == 0;
    g->done(g->ctx, rc == RC_MORE ? RC_OK : rc,
            &(struct queue_batch){.parts = is_unused ? span_str("") : buf_span(&g->batch),
                                  .messages = g->messages,
                                  .cursor = rc == RC_MORE ? cursor : NULL});
    release(&g->handle);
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
        if (g->next > g->last || g->batch.len >= g->bytes_max) {
            finish(g, g->next > g->last ? RC_OK : RC_MORE);
            return;
        }
    }
}

static void on_ended(void *ctx, enum rc rc)
{
    finish(ctx, rc);
}

static void read_chunks(struct reading *g)
{
    static const struct stream_reader_callbacks callbacks = {on_opened, on_readable, on_ended};
    const struct stream_reader_options options = {.start = {.kind = STREAM_START_OFFSET, .offset = g->next}};
    g->reader = stream_reader_open(g->service, g->stream, &options, &callbacks, g);
}

static void on_stats(void *ctx, enum rc rc, const struct stream_stats *stats)
{
    struct reading *g = ctx;
    g->query = NULL;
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
    g->query = NULL;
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
    if (g->wants_positions_only) {
        char cursor[64];
        snprintf(cursor, sizeof(cursor), "%s%llu", AFTER_POSITIONS, (unsigned long long)g->stream);
        const struct span parts = count > 0 ? buf_span(&g->batch) : span_str("");
        g->done(g->ctx, RC_OK, &(struct queue_batch){.parts = parts, .cursor = cursor});
        release(&g->handle);
        return;
    }
    g->query = stream_query_stats(g->service, g->stream, 0, STREAM_WHILE_MOVING, on_stats, g);
}

static void on_stats_of_another(void *ctx, enum rc rc, const struct stream_stats *stats)
{
    (void)stats;
    struct reading *g = ctx;
    g->query = NULL;
    finish(g, rc == RC_OK ? RC_STALE : rc);
}

static struct queue_export *read_batch(void *driver, uint64_t stream, const char *cursor, size_t bytes_max,
                                       queue_batch_fn *done, void *ctx)
{
    struct reading *g = mem_alloc(sizeof(*g));
    *g = (struct reading){.handle = {release},
                          .service = stream_driver_service(driver),
                          .stream = stream,
                          .bytes_max = bytes_max,
                          .done = done,
                          .ctx = ctx};
    if (!cursor || strcmp(cursor, QUEUE_EXPORT_POSITIONS) == 0) {
        g->wants_positions_only = cursor != NULL;
        g->query = stream_query_tracking(g->service, stream, on_tracking, g);
        return &g->handle;
    }
    if (span_starts_with(span_str(cursor), AFTER_POSITIONS)) {
        const bool is_same = strtoull(cursor + strlen(AFTER_POSITIONS), NULL, 10) == stream;
        g->query = stream_query_stats(g->service, stream, 0, STREAM_WHILE_MOVING,
                                      is_same ? on_stats : on_stats_of_another, g);
        return &g->handle;
    }
    char *rest;
    g->next = strtoull(cursor, &rest, 10);
    g->last = strtoull(rest + (*rest == ':'), &rest, 10);
    g->end = strtoull(rest + (*rest == ':'), NULL, 10);
    read_chunks(g);
    return &g->handle;
}

static size_t measure_part(struct span parts, uint64_t *messages)
{
    struct stream_copy copy;
    const size_t size = stream_copy_decode(parts, &copy);
    *messages += size > 0 ? copy.records : 0;
    return size;
}

struct probe {
    queue_blank_fn *done;
    void *ctx;
};

// A stream that retention has emptied is not blank, because its offsets are used.
static void on_probed(void *ctx, enum rc rc, const struct stream_stats *stats)
{
    struct probe *p = ctx;
    p->done(p->ctx, rc, stats->truncated == 0 && stats->written_end == stats->first_offset);
    free(p);
}

static void is_blank(void *driver, uint64_t stream, uint32_t timeout_ms, queue_blank_fn *done, void *ctx)
{
    struct probe *p = mem_alloc(sizeof(*p));
    *p = (struct probe){.done = done, .ctx = ctx};
    stream_query_stats(stream_driver_service(driver), stream, 0, timeout_ms, on_probed, p);
}

const struct queue_export_ops stream_export_ops = {
    .is_blank = is_blank, .read = read_batch, .part = measure_part, .open_import = stream_import_open};
