// SPDX-License-Identifier: Apache-2.0
// Applies a receiver's filter expressions to the messages of a stream.
//
// A message that does not match causes no output, so nothing else would stop a long search. A link that has
// used its part of a turn's steps pauses its stream, and goes on when it next runs.
#include "node/base/cluster_time.h"
#include "node/protocol/amqp10/client.h"

enum { TURN_STEPS = 256 << 10 };  // A few milliseconds.

void amqp10_filtering_start(struct amqp10_link *l, const struct amqp10_value *filters)
{
    l->filter = amqp10_filter_create(filters);
    l->session->client->service->filtered_links += l->filter != NULL;
}

void amqp10_filtering_stop(struct amqp10_link *l)
{
    l->session->client->service->filtered_links -= l->filter != NULL;
    amqp10_filter_destroy(l->filter);
    l->filter = NULL;
}

bool amqp10_filtering_must_yield(const struct amqp10_link *l)
{
    return l->filter && l->filter_steps > TURN_STEPS / l->session->client->service->filtered_links;
}

// A drain waits for the search, but only up to the end of the stream. Publishers could keep it going for
// ever.
static void note_progress(struct amqp10_link *l, const struct queue_message *m)
{
    l->has_reached_end = l->drain == AMQP10_DRAIN_TAKING && (l->has_reached_end || m->is_last);
    if (!l->has_reached_end) {
        amqp10_credit_on_delivery(l);
    }
}

bool amqp10_filtering_passes_over(struct subscription *s, const struct queue_message *m)
{
    struct amqp10_link *l = container_of(s, struct amqp10_link, subscription);
    if (!l->filter) {
        return false;
    }
    const int64_t now_ms = (int64_t)cluster_time_ms(l->session->client->service->shared->clock);
    if (amqp10_filter_matches(l->filter, m->body, now_ms, &l->filter_steps)) {
        return false;
    }
    note_progress(l, m);
    amqp10_link_due(l);
    if (amqp10_filtering_must_yield(l) && !l->is_paused) {
        l->is_paused = true;
        subscription_pause(s, true);
    }
    return true;
}
