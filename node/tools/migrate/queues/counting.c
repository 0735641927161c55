// SPDX-License-Identifier: Apache-2.0
#include "node/tools/migrate/queues/counting.h"
#include "node/base/minmax.h"
#include "node/mgmt/fields.h"
#include "node/tools/migrate/losses.h"
#include "node/tools/migrate/queues/amqp10_access.h"

static void reopen(struct source *s, json_t *queue)
{
    source_close(s);
    source_open(s, s->address, text_at(queue, "vhost"), s->queue);
}

// Waits for the answer to a get or a cancel.
static enum source_event await_answer(struct source *s, struct source_message *message)
{
    const enum source_event event = source_next(s, s->address->timeout_ms, message);
    if (event == SOURCE_IDLE) {
        source_fail(s, "the queue does not answer, and may have lost its majority");
    }
    return event;
}

static bool is_last_delivery(const struct migration *m, json_t *queue, const struct source_message *message)
{
    const bool has_no_limit =
        migration_remote_version(m) < 400 && migration_own_delivery_limit(m, queue) == DELIVERY_LIMIT_UNSET;
    const int64_t limit = has_no_limit ? -1 : amqp10_return_rules(m, queue).limit;
    return limit >= 0 && source_message_failures(message) >= limit;
}

// Version 3 puts a requeued message behind all others, but not one whose channel closes.
static void give_back(struct migration *m, struct source *s, json_t *queue, bool is_last, uint32_t ready)
{
    if (migration_remote_version(m) >= VERSION_WITH_FREE_REQUEUE) {
        source_requeue(s, 0);
    } else {
        reopen(s, queue);
    }
    if (!source_await_ready(s, ready) && is_last) {
        losses_record(m, (struct loss){"deliveries", queue, 1, NULL},
                      "they exceeded the delivery limit in the check of a queue that seemed empty");
    }
}

// Returns how many ready messages the queue has shown.
static uint32_t try_get(struct migration *m, struct source *s, json_t *queue)
{
    struct source_message message;
    source_get(s);
    if (await_answer(s, &message) != SOURCE_MESSAGE) {
        return 0;
    }
    give_back(m, s, queue, is_last_delivery(m, queue, &message), message.behind + 1);
    return message.behind + 1;
}

// A false count has no consumers, so one that includes ours is true.
static struct source_counts count_as_consumer(struct migration *m, struct source *s, json_t *queue)
{
    source_consume(s, 1);
    struct source_counts counts = source_count(s);
    source_cancel(s);
    struct source_message message;
    if (await_answer(s, &message) == SOURCE_MESSAGE) {
        const bool is_last = is_last_delivery(m, queue, &message);
        await_answer(s, &message);
        give_back(m, s, queue, is_last, ++counts.ready);
    }
    if (counts.consumers == 0) {
        source_fail(s, "RabbitMQ does not count the queue, which answers late or has just lost its leader");
    } else {
        counts.consumers--;
    }
    return counts;
}

static bool are_zeros(struct source_counts counts)
{
    return counts.ready == 0 && counts.consumers == 0;
}

struct source_counts counting_confirm(struct migration *m, struct source *s, json_t *queue)
{
    struct source_counts counts = source_count(s);
    if (!are_zeros(counts) || !migration_has_type(queue, "quorum") || migration_remote_is_warren(m) ||
        m->command->is_dry_run) {
        return counts;
    }
    const uint32_t shown = try_get(m, s, queue);
    const bool has_one_consumer = source_is_locked_out(s);
    if (has_one_consumer) {
        reopen(s, queue);
    }
    counts = source_count(s);
    if (are_zeros(counts) && (has_one_consumer || !m->is_closed)) {
        counts = count_as_consumer(m, s, queue);
    }
    counts.ready = max_u32(counts.ready, shown);
    return counts;
}
