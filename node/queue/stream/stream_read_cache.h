// SPDX-License-Identifier: Apache-2.0
// Verified chunks from the files that a worker keeps for readers: those that it has read ahead of one, and
// those that others are likely to need next. Private to this folder. Owner thread: the worker.
#pragma once
#include "node/queue/stream/stream_replica.h"

enum {
    READ_RUN_BYTES = 1 << 20,  // What one read aims at. It is less if memory is short, but has a whole chunk.
    // A read ahead counts chunks, whose sizes it can only guess. From 2 MiB on, a buffer would get new pages.
    READ_RUN_BYTES_MAX = (2 << 20) - (64 << 10),
    READS_AHEAD_MAX = 6,  // Of one reader.
};

// Consecutive committed chunks in one buffer.
struct read_run {
    struct chunk_slice slice;
    uint64_t first_offset, first_end;  // Where the first chunk begins and ends.
    uint64_t end_offset;
    uint64_t last_index, chunks;
};

struct read_run read_run_of(const struct chunklog_result *result);  // It borrows the result's chunks.
// Gives the chunks from the one that holds offset `read->from` on, at least one and otherwise up to
// `read->max_bytes`. The caller releases their buffer. Returns false if the cache lacks that chunk.
bool read_cache_take(struct stream_replica *r, const struct chunklog_read *read, struct read_run *out);
// Keeps what was read for one reader, if there are others.
void read_cache_share(struct stream_replica *r, const struct read_run *run);
// Sees to it that the `count` runs behind `run` are cached or being read, as far as there is memory.
void read_cache_read_ahead(struct stream_replica *r, const struct read_run *run, uint32_t count);
// Whether that chunk is being read ahead. If so, serve_again follows when the read has ended in any way.
bool read_cache_is_reading(const struct stream_replica *r, uint64_t index);
void read_cache_forget(struct stream_replica *r);  // Its log is about to be cut, reset or closed.
