// SPDX-License-Identifier: Apache-2.0
#include "node/tools/migrate/queues/counting.h"
#include "node/base/minmax.h"
#include "node/mgmt/fields.h"

enum { COUNT_LIMIT_MS = 250 };  // After which RabbitMQ gives up, and reports zeros.

static void reopen(struct source *s, json_t *queue)
{
    source_close(s);
    source_open(s, s->address, text_at(queue, "vhost"), s->queue);
}

// Version 3 puts a requeued message behind all others, but not one whose channel closes.
static void give_back(struct migration *m, struct source *s, json_t *queue)
{
    if (migration_remote_version(m) >= VERSION_WITH_FREE_REQUEUE) {
        source_requeue(s, 0);
    } else {
        reopen(s, queue);
    }
}

static bool are_zeros(struct source_counts counts)
{
    return counts.ready == 0 && counts.consumers == 0;
}

// A queue with a single active consumer refuses a get, but only once it has a majority.
static struct source_counts count_after_refusal(struct source *s, json_t *queue)
{
    reopen(s, queue);
    const uint64_t asked_at_ms = client_now_ms();
    const struct source_counts counts = source_count(s);
    if (are_zeros(counts) && client_now_ms() >= asked_at_ms + COUNT_LIMIT_MS) {
        source_fail(s, "RabbitMQ answers too slowly to show that the queue is empty");
    }
    return counts;
}

struct source_counts counting_confirm(struct migration *m, struct source *s, json_t *queue)
{
    struct source_counts counts = source_count(s);
    if (!are_zeros(counts) || !migration_has_type(queue, "quorum") || migration_remote_is_warren(m) ||
        m->command->is_dry_run) {
        return counts;
    }
    struct source_message message;
    source_get(s);
    const enum source_event event = source_next(s, s->address->timeout_ms, &message);
    const uint32_t proven = event == SOURCE_MESSAGE ? message.behind + 1 : 0;
    if (event == SOURCE_IDLE) {
        source_fail(s, "the queue does not answer, and may have lost its majority");
    } else if (event == SOURCE_MESSAGE) {
        give_back(m, s, queue);
        source_await_ready(s, proven);
    } else if (source_is_locked_out(s)) {
        return count_after_refusal(s, queue);
    }
    counts = source_count(s);
    counts.ready = max_u32(counts.ready, proven);
    return counts;
}
