// SPDX-License-Identifier: Apache-2.0
// The two versions of a classic queue's index. Each gives the entries that are not acknowledged, in order,
// and holds one segment at a time. Damage and torn tails are reported to the directory and passed over.
#pragma once
#include "node/tools/import/message/rabbit_message.h"
#include "node/tools/import/queues/window.h"

enum { INDEX_V1_SEGMENT_ENTRIES_MAX = 16384 };  // It is also the number in a vhost that names none.

enum index_place { INDEX_EMBEDDED, INDEX_IN_SHARED_STORE, INDEX_IN_QUEUE_STORE, INDEX_NOWHERE };

// A file and an offset, for reports.
struct index_position {
    const char *path;
    uint64_t offset;
};

// What it points to is valid until its index is advanced.
struct index_entry {
    uint64_t sequence;
    uint64_t expires_at_us;  // Since 1970, or 0.
    uint32_t body_bytes;
    bool is_persistent;
    bool is_marked_delivered;  // From 3.10 on, this says nothing.
    enum index_place place;
    uint8_t id[RABBIT_ID_BYTES];  // Of one that is embedded or in the shared store.
    struct span term;             // Of an embedded one.
    uint64_t store_offset;        // These two are for the queue's store.
    uint32_t store_bytes;
    struct index_position at;
};

// The outcome of looking for an entry's message. Nothing has been reported.
enum index_fetch {
    FETCH_FOUND,
    FETCH_ABSENT,  // It was never written, or only in part.
    FETCH_DAMAGED,
};

// `folder` is borrowed until the index is closed, and need not exist.
struct index_v1 *index_v1_open(struct import_dir *dir, const char *folder, uint32_t segment_entries);
bool index_v1_next(struct index_v1 *x, struct index_entry *out);
bool index_v1_has_segments(const struct index_v1 *x);
void index_v1_close(struct index_v1 *x);

struct index_v2 *index_v2_open(struct import_dir *dir, const char *folder);
bool index_v2_next(struct index_v2 *x, struct index_entry *out);
// Reads the latest entry's message from the queue's store, and sets `at` to where it should be.
enum index_fetch index_v2_fetch(struct index_v2 *x, const struct index_entry *entry, struct term_arena *arena,
                                const struct term **out, struct index_position *at);
bool index_v2_has_segments(const struct index_v2 *x);
void index_v2_close(struct index_v2 *x);
