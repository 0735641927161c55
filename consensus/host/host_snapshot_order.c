// SPDX-License-Identifier: Apache-2.0
// Decides which transfer reads its next piece.
//
// A worker has at most PIECES_MAX pieces in memory for one node. Small transfers go first, the others take
// turns, and what is left of the bound is used for reading ahead.
//
// The backlogs of many queues lie mixed in the same files. Sent one after another, each would read all of
// those files. So the transfers sweep over them together, from the oldest to the newest: a file is read once
// into the page cache, and each transfer takes its entries before any goes on. One that starts too late to
// join waits for the next pass.
#include "consensus/host/host_transfer.h"
#include "node/base/minmax.h"
#include "node/base/retry.h"
#include "node/base/units.h"

enum {
    PIECES_MAX = 8,
    OFFERS_A_TURN = 8,
    GATHER_MS = 2000,  // For so long after its beginning, a pass turns back for transfers that start.
};

enum rank { RANK_SMALL, RANK_ORDINARY, RANK_AHEAD, RANK_NONE };

// A member that does not answer holds up nobody else.
static bool is_in_sweep(const struct host *h, const struct snap_send *s)
{
    const bool is_silent = transfer_has_piece(s) && h->now >= s->progress + HOST_PIECE_NS;
    return (s->state == TRANSFER_RUNNING || s->state == TRANSFER_PAUSED) && s->extent.shared_file != 0 &&
           !is_silent && s->peer->verdict != NODE_SUSPECT;
}

static void sweep_advance(struct host *h)
{
    struct file_sweep *sweep = &h->sweep;
    uint64_t oldest = UINT64_MAX, next = UINT64_MAX;
    list_each(l, &h->snap_sends)
    {
        const struct snap_send *s = list_entry(l, struct snap_send, link);
        if (is_in_sweep(h, s)) {
            oldest = min_u64(oldest, s->extent.shared_file);
            next = s->extent.shared_file >= sweep->file ? min_u64(next, s->extent.shared_file) : next;
        }
    }
    if (sweep->file == 0 || next == UINT64_MAX) {
        sweep->began = h->now;
    }
    if (h->now < sweep->began + GATHER_MS * NS_PER_MS) {
        next = oldest;
    }
    sweep->file = next == UINT64_MAX ? 0 : next;
}

static enum rank rank_of(const struct snap_send *s)
{
    if (s->state != TRANSFER_RUNNING || s->is_reading || s->wanted == SNAPSHOT_POSITION_OFFER) {
        return RANK_NONE;
    }
    if (!transfer_has_piece(s)) {
        return s->is_small || (s->group->flags & GROUP_EAGER) ? RANK_SMALL : RANK_ORDINARY;
    }
    const bool is_large = s->piece.bytes.len > 2 * LIMIT_SNAPSHOT_CHUNK_BYTES;
    return s->ahead.bytes.len > 0 || s->piece.is_last || is_large ? RANK_NONE : RANK_AHEAD;
}

struct round_of_reads {
    bool is_sweep_held;     // It waits for another worker, or for its file.
    uint64_t wanted_bytes;  // Of the sweep's file.
};

static void take_stock(struct host *h, struct round_of_reads *round)
{
    list_each(l, &h->peers)
    {
        list_entry(l, struct peer, link)->pieces = 0;
    }
    list_each(l, &h->snap_sends)
    {
        const struct snap_send *s = list_entry(l, struct snap_send, link);
        s->peer->pieces += s->is_reading;
        s->peer->pieces += transfer_has_piece(s) && s->wanted != SNAPSHOT_POSITION_OFFER;
        s->peer->pieces += s->ahead.bytes.len > 0;
        round->is_sweep_held |= s->is_reading && s->read.prefetches;
        if (is_in_sweep(h, s) && s->extent.shared_file == h->sweep.file) {
            round->wanted_bytes += s->extent.bytes;
        }
    }
}

static void start_reads(struct host *h, enum rank rank, struct round_of_reads *round)
{
    struct list started;
    list_init(&started);
    list_each(l, &h->snap_sends)
    {
        struct snap_send *s = list_entry(l, struct snap_send, link);
        const uint64_t file = s->extent.shared_file;
        if (rank_of(s) != rank || s->peer->pieces >= PIECES_MAX) {
            continue;
        }
        if (file != 0 && (file != h->sweep.file || round->is_sweep_held)) {
            continue;
        }
        const bool prefetches = file != 0 && file != h->sweep.prefetched &&
                                store_is_worth_prefetching(h->config.store, round->wanted_bytes);
        if (prefetches) {
            h->sweep.prefetched = file;
            round->is_sweep_held = true;
        }
        s->peer->pieces++;
        transfer_read(s, prefetches);
        list_remove(l);
        list_add_tail(&started, l);
    }
    list_splice(&h->snap_sends, &started);
}

// Returns false if some are left for the next turn.
static bool send_offers(struct host *h)
{
    uint32_t count = 0;
    list_each(l, &h->snap_sends)
    {
        struct snap_send *s = list_entry(l, struct snap_send, link);
        if (s->state == TRANSFER_RUNNING && s->wanted == SNAPSHOT_POSITION_OFFER && !transfer_has_piece(s)) {
            if (count++ == OFFERS_A_TURN) {
                return false;
            }
            transfer_offer(s);
        }
    }
    return true;
}

uint64_t transfers_schedule(struct host *h)
{
    if (list_is_empty(&h->snap_sends) && h->sweep.file == 0) {
        return UINT64_MAX;
    }
    const bool has_offered_all = send_offers(h);
    sweep_advance(h);
    const bool is_ahead = store_worker_sweep_to(h->store, h->sweep.file);
    struct round_of_reads round = {.is_sweep_held = is_ahead};
    take_stock(h, &round);
    for (enum rank rank = RANK_SMALL; rank < RANK_NONE; rank++) {
        start_reads(h, rank, &round);
    }
    if (!has_offered_all) {
        return h->now;
    }
    return is_ahead ? h->now + retry_shortest_ns(RETRY_POLL) : UINT64_MAX;
}
