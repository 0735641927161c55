// SPDX-License-Identifier: Apache-2.0
// Whether the entries of a WAL file are so interleaved that a copy, which is sorted by group, is worth
// writing.
#pragma once
#include "consensus/store/core.h"

// What it costs to read the groups of a file one by one, in bytes. A request counts as the bytes that a disk
// transfers in its time.
struct scatter {
    uint64_t cost;  // Of getting from each entry to the next one of its run.
    uint64_t runs;
};

// Counts the step between two consecutive entries of a run, which begin at these positions.
void scatter_add(struct scatter *scatter, const struct store *s, uint64_t from, uint64_t to);
// Whether a flush should sort them, at the publishers' expense. `bytes` is the size of the entries counted.
bool scatter_is_urgent(const struct scatter *scatter, const struct store *s, uint64_t bytes);

// Whether an entry of `size` bytes, one of `count` of its group, is copied although its WAL file is kept.
// The few entries of a quiet queue beside a flood would cost a request each.
bool sort_takes_entry(uint64_t file_bytes, uint64_t copied, uint64_t size, uint32_t count);

void sort_init(struct store *s);
// On each worker's turn. Returns when it is due, as store_worker_tidy.
uint64_t sort_turn(struct store_worker *w, uint64_t now_ns);
// At the end of a start. Has the WAL flushed soon if it holds much of many groups.
void sort_recovered_files(struct store *s);
