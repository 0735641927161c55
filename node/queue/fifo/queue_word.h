// SPDX-License-Identifier: Apache-2.0
// The word beside a reference in a bucket of ready messages (queue_ready.h). Snapshots hold it as it is.
//
// It is the message's deadline, or 0. For a message that was requeued to the back, the top bit is set and the
// word also has the delivery counts. Such a message needs no other memory, however many of them there are.
#pragma once
#include "node/base/minmax.h"
#include "node/queue/fifo/queue_ready.h"

#define QUEUE_WORD_REQUEUED (1ull << 63)
#define QUEUE_WORD_DEADLINE_MAX ((1ull << 43) - 1)  // In the year 2248.
// Counts stop at these. A release is a delivery that did not count as a failure.
enum { QUEUE_WORD_FAILURES_AT = 43, QUEUE_WORD_FAILURES_MAX = 0xffff };
enum { QUEUE_WORD_RELEASES_AT = 59, QUEUE_WORD_RELEASES_MAX = 0xf };

static inline uint64_t queue_word_deadline(uint64_t word)
{
    return word & QUEUE_WORD_REQUEUED ? word & QUEUE_WORD_DEADLINE_MAX : word;
}

static inline uint64_t queue_word_with_deadline(uint64_t word, uint64_t deadline)
{
    if (!(word & QUEUE_WORD_REQUEUED)) {
        return deadline;
    }
    return (word & ~QUEUE_WORD_DEADLINE_MAX) | min_u64(deadline, QUEUE_WORD_DEADLINE_MAX);
}

static inline uint64_t queue_word_of_requeued(struct queue_returned m)
{
    const uint64_t counts = min_u64(m.failed, QUEUE_WORD_FAILURES_MAX) << QUEUE_WORD_FAILURES_AT |
                            min_u64(m.acquired - m.failed, QUEUE_WORD_RELEASES_MAX) << QUEUE_WORD_RELEASES_AT;
    return queue_word_with_deadline(QUEUE_WORD_REQUEUED | counts, m.terms.expires_at);
}

// The message with its deadline and its counts. The caller adds the priority.
static inline struct queue_returned queue_word_message(queue_ref ref, uint64_t word)
{
    struct queue_returned m = {.ref = ref, .terms.expires_at = queue_word_deadline(word) & QUEUE_TIME_MAX};
    if (word & QUEUE_WORD_REQUEUED) {
        m.failed = word >> QUEUE_WORD_FAILURES_AT & QUEUE_WORD_FAILURES_MAX;
        m.acquired = m.failed + (uint32_t)(word >> QUEUE_WORD_RELEASES_AT & QUEUE_WORD_RELEASES_MAX);
    }
    return m;
}

// Of the first message. The bucket must not be empty.
static inline uint64_t queue_bucket_deadline(const struct queue_bucket *b)
{
    return queue_word_deadline(queue_bucket_word(b));
}

// As queue_ready_pop.
static inline struct queue_returned queue_ready_take(struct queue_ready *r, uint32_t priority)
{
    uint64_t word;
    const queue_ref ref = queue_ready_pop(r, priority, &word);
    struct queue_returned m = queue_word_message(ref, word);
    m.terms.level = (priority + 1) & 0x1ff;
    return m;
}
