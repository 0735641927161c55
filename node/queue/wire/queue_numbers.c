// SPDX-License-Identifier: Apache-2.0
// The delivery numbers of one consumer (queue_numbers.h).
#include "node/queue/wire/queue_numbers.h"
#include "node/base/mem.h"
#include <assert.h>
#include <stdlib.h>

void queue_numbers_init(struct queue_numbers *n)
{
    *n = (struct queue_numbers){.current.first = 1};
}

void queue_numbers_deinit(struct queue_numbers *n)
{
    free(n->earlier);
}

static void keep_current_run(struct queue_numbers *n)
{
    if (n->earlier_count == n->earlier_capacity) {
        n->earlier_capacity = n->earlier_capacity > 0 ? n->earlier_capacity * 2 : 2;
        n->earlier = mem_realloc(n->earlier, n->earlier_capacity * sizeof(*n->earlier));
    }
    n->earlier[n->earlier_count++] = n->current;
}

uint64_t queue_numbers_add(struct queue_numbers *n, uint64_t log_number)
{
    const uint64_t number = n->current.last + 1;
    if (log_number != number + n->current.skipped) {
        assert(log_number > number + n->current.skipped);
        if (n->current.unsettled > 0) {
            keep_current_run(n);
        }
        n->current = (struct delivery_run){.first = number, .skipped = log_number - number};
    }
    n->current.last = number;
    n->current.unsettled++;
    n->is_last_settled = false;
    return number;
}

// Returns the first run that ends at `number` or later, or else the current one.
static struct delivery_run *find_run(struct queue_numbers *n, uint64_t number)
{
    if (number >= n->current.first) {
        return &n->current;
    }
    uint32_t low = 0, high = n->earlier_count;
    while (low < high) {
        const uint32_t middle = low + (high - low) / 2;
        if (n->earlier[middle].last < number) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low < n->earlier_count ? &n->earlier[low] : &n->current;
}

// Runs are removed only when half of them can go, so that a settle costs constant time on average.
static void remove_settled_runs(struct queue_numbers *n)
{
    if (n->settled_runs * 2 < n->earlier_count) {
        return;
    }
    uint32_t kept = 0;
    for (uint32_t i = 0; i < n->earlier_count; i++) {
        if (n->earlier[i].unsettled > 0) {
            n->earlier[kept++] = n->earlier[i];
        }
    }
    n->earlier_count = n->earlier_capacity = kept;
    n->settled_runs = 0;
    if (kept > 0) {
        n->earlier = mem_realloc(n->earlier, kept * sizeof(*n->earlier));
    } else {
        free(n->earlier);
        n->earlier = NULL;
    }
}

bool queue_numbers_settle(struct queue_numbers *n, uint64_t *first, uint64_t last, uint64_t *log_first,
                          uint64_t *log_last)
{
    struct delivery_run *run = find_run(n, *first);
    const uint64_t from = *first > run->first ? *first : run->first;
    const uint64_t to = last < run->last ? last : run->last;
    if (from > to) {
        return false;
    }
    *first = to + 1;
    *log_first = from + run->skipped;
    *log_last = to + run->skipped;
    n->is_last_settled |= to == n->current.last;
    if (run->unsettled > to - from + 1) {
        run->unsettled -= to - from + 1;
    } else if (run->unsettled > 0) {
        run->unsettled = 0;
        if (run != &n->current) {
            n->settled_runs++;
            remove_settled_runs(n);
        }
    }
    return true;
}

uint64_t queue_numbers_unsettled(const struct queue_numbers *n)
{
    uint64_t sum = n->current.unsettled;
    for (uint32_t i = 0; i < n->earlier_count; i++) {
        sum += n->earlier[i].unsettled;
    }
    return sum;
}
