// SPDX-License-Identifier: Apache-2.0
// Forecasts as release 0.8.0 asks for them. This file goes with the release after 0.9.0.
#include "node/queue/client/queue_previous.h"

// A question can pass a large message on its way, and 0.8.0 counts each message as ready at once.
static bool is_plain(const struct queue_pending_item *publish)
{
    enum { SMALL_BYTES = 16 << 10 };
    struct queue_enqueue_wire e;
    memcpy(&e, publish->ptr + sizeof(struct queue_command_wire), sizeof(e));
    return e.expiry_ms < 0 && e.delay_ms == 0 && (uint64_t)e.header_len + e.body_len <= SMALL_BYTES;
}

bool queue_previous_may_ask(const struct queue_session *s)
{
    const struct queue_pending *publishes = &s->pending[QUEUE_STREAM_PUBLISH];
    for (uint64_t seq = publishes->first; seq <= queue_pending_last(publishes); seq++) {
        if (!is_plain(queue_pending_at(publishes, seq))) {
            return false;
        }
    }
    return s->pending[QUEUE_STREAM_CONTROL].count == 0;
}

uint64_t queue_previous_log_end(const struct queue_replica *r)
{
    const struct queue_serving *serving = r->leading->serving;
    if (r->wanted || group_is_full(r->handle) ||
        (serving && (serving->held.count > 0 || !list_is_empty(&serving->stopped)))) {
        return 0;
    }
    struct consensus_status status;
    group_status(r->handle, &status);
    return status.last;
}
