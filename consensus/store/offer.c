// SPDX-License-Identifier: Apache-2.0
// The offer of a snapshot: u8 version, u8 count, that many pairs of u64 index and u64 term, and then a
// snapshot header (snapshot.c) of which only the live set is filled in.
#include "consensus/store/catch_up.h"
#include "consensus/store/core.h"
#include "node/base/reader.h"

enum { OFFER_VERSION = 1 };

// Only a live entry vouches for its term. After a restart, a run may reach over dead indexes at which it
// holds entries that had been truncated.
static uint32_t list_terms(const struct glog *g, struct offer_term terms[OFFER_TERMS_MAX])
{
    uint32_t count = 0;
    terms[count++] = (struct offer_term){.index = g->snapshot->index, .term = g->snapshot->term};
    for (uint32_t i = g->runs_count; i > 0 && count < OFFER_TERMS_MAX; i--) {
        const struct run *run = &g->runs[i - 1];
        if (run->term >= terms[count - 1].term || run_is_released(run)) {
            continue;
        }
        const uint64_t index = snapshot_last_live(g->snapshot, run_last(run));
        if (index >= run->first) {
            terms[count++] = (struct offer_term){.index = index, .term = run->term};
        }
    }
    return count;
}

void glog_offer_encode(const struct glog *g, struct buf *to)
{
    assert(g->snapshot != NULL);
    struct offer_term terms[OFFER_TERMS_MAX];
    const uint32_t count = list_terms(g, terms);
    buf_u8(to, OFFER_VERSION);
    buf_u8(to, (uint8_t)count);
    for (uint32_t i = 0; i < count; i++) {
        buf_u64(to, terms[i].index);
        buf_u64(to, terms[i].term);
    }
    struct snapshot_header header = {0};
    buf_span_bytes(&header.live, snapshot_live_span(g->snapshot));
    snapshot_header_encode(&header, to);
    buf_deinit(&header.live);
}

enum rc snapshot_offer_decode(struct span bytes, uint64_t index, struct snapshot_offer *out)
{
    struct reader in = reader_of(bytes);
    buf_init(&out->live);
    if (reader_u8(&in) != OFFER_VERSION) {
        return RC_UNSUPPORTED;
    }
    out->terms_count = reader_u8(&in);
    if (in.is_bad || out->terms_count > OFFER_TERMS_MAX) {
        return RC_MALFORMED;
    }
    for (uint32_t i = 0; i < out->terms_count; i++) {
        out->terms[i].index = reader_u64(&in);
        out->terms[i].term = reader_u64(&in);
        if (in.is_bad || out->terms[i].index > index || out->terms[i].term == 0) {
            return RC_MALFORMED;
        }
    }
    struct snapshot_header header;
    const size_t left = reader_left(&in);
    TRY(snapshot_header_decode(span_of(reader_take(&in, left), left), &header));
    out->live = header.live;
    const struct live_range *live = (const struct live_range *)(const void *)out->live.ptr;
    const size_t count = out->live.len / sizeof(*live);
    return count == 0 || live[count - 1].last <= index ? RC_OK : RC_MALFORMED;
}
