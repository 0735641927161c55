// SPDX-License-Identifier: Apache-2.0
// The store's part in sending a replica only what it lacks. docs/internals/catching-up.md has the design and
// the reasons why it is safe. Thread: the log's worker, unless a function says otherwise.
#pragma once
#include "consensus/store/store.h"

// A position in a transfer is the index from which live entries follow, or one of these.
#define SNAPSHOT_POSITION_CHUNKS ((uint64_t)1 << 63)  // With an offset in the snapshot's chunks.
#define SNAPSHOT_POSITION_OFFER UINT64_MAX

// ---- The offer (offer.c) ----

enum { OFFER_TERMS_MAX = 64 };

// What a leader says about its snapshot before it sends it.
struct snapshot_offer {
    struct offer_term {
        uint64_t index, term;  // A committed entry, the last one of its term that the leader knows of.
    } terms[OFFER_TERMS_MAX];  // Newest first.
    uint32_t terms_count;
    struct buf live;  // The snapshot's struct live_range.
};

void glog_offer_encode(const struct glog *g, struct buf *to);  // The log must have a snapshot.
// `index` is the snapshot's. The caller frees out->live, also after RC_MALFORMED or RC_UNSUPPORTED.
MUST_USE enum rc snapshot_offer_decode(struct span bytes, uint64_t index, struct snapshot_offer *out);

// ---- What the receiver keeps (keep.c) ----

struct glog_keep {
    uint64_t through;  // The live entries up to this index stay, and are not sent. 0: the log is replaced.
    uint32_t epoch;    // The log's when this was decided.
    bool is_waiting;   // For a flush.
    uint64_t highest;  // The last live entry that stays.
    struct snapshot *coming;  // Has the live set that the received snapshot gets here.
};

bool glog_may_keep(const struct glog *g);  // False while a snapshot of its own is being written.
// Decides what stays of a log that equals the committed one up to `agreed`, and starts to free the space of
// entries that are no longer live. From now on the log must take no snapshot.
void glog_keep_begin(struct glog *g, const struct glog_snapshot_info *info, struct span live, uint64_t agreed,
                     struct glog_keep *out);
// Has the entries that stay flushed from the WAL. RC_OK: they are, and `keep` may go with the pieces.
// RC_BUSY: ask again soon. RC_NO_SPACE: the disk is too full for that. RC_STALE: the log is cut or damaged.
MUST_USE enum rc glog_keep_prepare(struct glog *g, struct glog_keep *keep);
void glog_keep_deinit(struct glog_keep *keep);  // Also takes a zeroed one.

// ---- After the transfer (snapshot_receive.c) ----

// Whether the truncate record of a received snapshot may not be durable yet. Only that record tells a start
// that the snapshot is missing, so the replica must acknowledge nothing before glog_record_is_durable.
bool glog_awaits_record(const struct glog *g);
void glog_record_is_durable(struct glog *g, uint64_t snapshot);

// ---- Sizes and places (extent.c) ----

// An estimate for the entries that the log still has in this range. It takes time for each run.
uint64_t glog_bytes_between(const struct glog *g, uint64_t first, uint64_t last);
uint64_t glog_snapshot_bytes_from(const struct glog *g, uint64_t position);  // Likewise, to a transfer's end.

// The live entries that follow a position and lie together.
struct glog_extent {
    uint64_t through;      // Its last index, or 0 if it has no bound.
    uint64_t shared_file;  // The former WAL file in which they lie among those of other groups, or 0.
    uint64_t bytes;        // Theirs in that file.
};
struct glog_extent glog_snapshot_extent(const struct glog *g, uint64_t position);
// Whether the entries from `first` on take very little of each file, as those of a quiet queue do.
bool glog_is_thinly_spread(const struct glog *g, uint64_t first);
// Whether a shared file, of which one worker wants so much, is better read whole and in order.
bool store_is_worth_prefetching(const struct store *s, uint64_t bytes);
// Publishes the shared file that this worker's transfers read, or 0. Returns whether another worker is so
// little behind that this one should wait for it.
bool store_worker_sweep_to(struct store_worker *w, uint64_t file);
