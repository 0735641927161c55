// SPDX-License-Identifier: Apache-2.0
// A replica that lacks retained history copies it from another, the newest segment first. It keeps all that
// it has, so it goes on voting, leading and serving readers meanwhile.
//
// One piece is under way at a time. A request that cannot be served gets no answer, and is repeated.
#include "node/base/log.h"
#include "node/base/retry.h"
#include "node/queue/stream/stream_replica.h"
#include <inttypes.h>
#include <stdlib.h>

enum {
    PIECE_BYTES = 1 << 20,
    READS_MAX = 2,  // Of a worker, with those for followers that catch up, which thus come first.
};
#define MISMATCH_NS (60 * NS_PER_S)

struct stream_refill {
    uint64_t base, next;  // What was last asked for.
    struct retry retry;   // When the same is asked for again.
    uint64_t rest_until_ns;
};

void refill_destroy(struct stream_replica *r)
{
    free(r->refill);
    r->refill = NULL;
}

// ---- asking ----

void refill_run(struct stream_replica *r, int source)
{
    const struct chunklog_base *base = &chunklog_status(r->log)->base;
    const uint64_t now = r->service->now_ns;
    if (source < 0) {
        chunklog_refill_cancel(r->log);
        refill_destroy(r);
        return;
    }
    if (r->refill == NULL) {
        r->refill = mem_zalloc(sizeof(*r->refill));
        log_notice(STREAM_FORMAT ": this replica lacks retained messages before offset %" PRIu64
                                 ", and copies them from another",
                   STREAM_ARGS(r->stream), base->end_offset);
    }
    struct stream_refill *f = r->refill;
    uint64_t next;
    replica_wake_at(r, now + retry_shortest_ns(RETRY_UNANSWERED));
    if (now < f->rest_until_ns || !chunklog_refill_next(r->log, &next)) {
        return;
    }
    if (f->base != base->index || f->next != next) {
        *f = (struct stream_refill){.base = base->index, .next = next};
    }
    if (retry_is_due(&f->retry, now)) {
        retry_later(&f->retry, RETRY_UNANSWERED, now);
        const struct stream_head_wire head = {.kind = PACKET_REFILL, .index = base->index, .value = next};
        replica_send(r, (uint32_t)source, head, NULL, 0);
    }
}

static void on_piece(struct stream_replica *r, const struct stream_packet *p)
{
    if (r->refill == NULL || p->slices_count != 1 || p->head.index != chunklog_status(r->log)->base.index) {
        return;
    }
    if (chunklog_refill(r->log, p->head.index_epoch, p->slices[0]) == RC_CORRUPT) {
        log_warning(STREAM_FORMAT
                    ": the older messages of another replica do not fit this one's; trying again in a minute",
                    STREAM_ARGS(r->stream));
        r->refill->rest_until_ns = r->service->now_ns + MISMATCH_NS;
    }
}

// ---- answering ----

struct piece_read {
    struct replica_ref ref;
    struct stream_head_wire head;
    uint32_t node;
};

static void on_piece_read(void *ctx, const struct chunklog_result *result)
{
    const struct piece_read *read = ctx;
    struct stream_replica *r = replica_find(&read->ref);
    assert(read->ref.service->feed_reads > 0);
    read->ref.service->feed_reads--;
    stream_unblock_replicas(read->ref.service);
    if (r == NULL || r->engine == NULL) {
        return;
    }
    repair_note(r, result);
    const int position = stream_member_position(&r->stream->grant, read->node);
    if (result->rc == RC_OK && position >= 0) {
        replica_send(r, (uint32_t)position, read->head, &result->slice, 1);
    }
}

// All replicas have the same segments, and a read ends with its segment.
static void on_request(struct stream_replica *r, const struct stream_packet *p)
{
    const struct chunklog_status *log = chunklog_status(r->log);
    const uint64_t last = p->head.index;
    if (last < chunklog_first_kept(r->log) || last > log->committed.index || last > log->written) {
        return;
    }
    const struct segment_header segment = chunklog_segment_header(r->log, last);
    const struct chunklog_read read = {.kind = CHUNKLOG_READ_INDEX,
                                       .from = p->head.value != 0 ? p->head.value : segment.first_index,
                                       .max_bytes = PIECE_BYTES};
    const bool is_busy = r->service->feed_reads >= READS_MAX || stream_link_is_full(r->service, p->node) ||
                         stream_link_holds(r->stream, p->node, PACKET_REFILLED);
    if (is_busy || read.from < segment.first_index || read.from > last) {
        return;
    }
    const struct piece_read ctx = {
        .ref = replica_ref(r),
        .head = {.kind = PACKET_REFILLED, .index = last, .index_epoch = segment.previous_epoch},
        .node = p->node};
    r->service->feed_reads++;
    chunklog_read(r->log, &read, on_piece_read, &ctx, sizeof(ctx));
}

void refill_receive(struct stream_replica *r, const struct stream_packet *p)
{
    if (p->head.kind == PACKET_REFILL) {
        on_request(r, p);
    } else {
        on_piece(r, p);
    }
}
