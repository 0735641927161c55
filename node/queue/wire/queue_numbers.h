// SPDX-License-Identifier: Apache-2.0
// Translates between the delivery numbers in a queue's log and those that a consumer sees.
//
// The log's numbers have gaps: a new leader skips some, and so do withheld and unreadable messages. A
// consumer sees 1, 2, 3 and so on. Deliveries without a gap between them form a run. A run is forgotten when
// all its deliveries are settled, so memory is proportional to the unsettled ones, and a consumer that has
// met no gap allocates nothing.
#pragma once
#include <stdint.h>

struct delivery_run {
    uint64_t first, last;  // The consumer's numbers. The run is empty if `last` is below `first`.
    uint64_t skipped;      // Added to such a number, it gives the log's number.
    uint64_t unsettled;
};

struct queue_numbers {
    struct delivery_run current;
    struct delivery_run *earlier;  // Ascending.
    uint32_t earlier_count, earlier_capacity;
    uint32_t settled_runs;  // Those of `earlier` that have nothing unsettled and wait to be removed.
    bool is_last_settled;   // The latest delivery has been settled.
};

void queue_numbers_init(struct queue_numbers *n);
void queue_numbers_deinit(struct queue_numbers *n);

// Returns the consumer's number for its next delivery. `log_number` must be above all earlier ones.
uint64_t queue_numbers_add(struct queue_numbers *n, uint64_t log_number);

// Settles the deliveries *first..last one run at a time. Gives the log's numbers for the next part, and moves
// *first past it. Returns false when nothing is left. Numbers that were never given out are passed over.
bool queue_numbers_settle(struct queue_numbers *n, uint64_t *first, uint64_t last, uint64_t *log_first,
                          uint64_t *log_last);

static inline bool queue_numbers_has_unsettled(const struct queue_numbers *n)
{
    return n->current.unsettled > 0 || n->earlier_count > n->settled_runs;
}

uint64_t queue_numbers_unsettled(const struct queue_numbers *n);  // Takes a step for each run.
