// SPDX-License-Identifier: Apache-2.0
#include "node/tools/migrate/queues/counting.h"
#include "node/base/minmax.h"
#include "node/mgmt/fields.h"

// Returns how many messages the answer to a get proves. The queue keeps them in their order.
static uint32_t try_to_get(struct migration *m, struct source *s, json_t *queue)
{
    struct source_message message;
    source_get(s);
    const enum source_event event = source_next(s, s->address->timeout_ms, &message);
    const bool has_message = event == SOURCE_MESSAGE;
    if (event == SOURCE_IDLE) {
        source_fail(s, "the queue does not answer, and may have lost its majority");
    } else if (has_message && migration_remote_version(m) >= VERSION_WITH_FREE_REQUEUE) {
        source_requeue(s, 0);
    } else if (has_message || source_is_locked_out(s)) {
        // Version 3 puts a requeued message behind all others, but not one whose channel closes.
        // A queue with a single active consumer refuses, but only once it has a majority.
        source_close(s);
        source_open(s, s->address, text_at(queue, "vhost"), s->queue);
    }
    if (has_message) {
        source_await_ready(s, message.behind + 1);
    }
    return has_message ? message.behind + 1 : 0;
}

struct source_counts counting_confirm(struct migration *m, struct source *s, json_t *queue)
{
    struct source_counts counts = source_count(s);
    if (counts.ready > 0 || counts.consumers > 0 || !migration_has_type(queue, "quorum") ||
        migration_remote_is_warren(m) || m->command->is_dry_run) {
        return counts;
    }
    const uint32_t proven = try_to_get(m, s, queue);
    counts = source_count(s);
    counts.ready = max_u32(counts.ready, proven);
    return counts;
}
