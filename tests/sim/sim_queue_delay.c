// SPDX-License-Identifier: Apache-2.0
// Delayed messages and deduplication in the simulator.
//
// Checked: no message is seen before it is due; of two messages with one id inside the window, at most one is
// seen; a confirmed message may stay unseen only if another one with its id was taken inside the window.
#include "tests/sim/sim_queue.h"

enum { DELAY_MAX_MS = 1500, WINDOW_MAX_MS = 3000, WINDOW_MARGIN_MS = 3, RECENT_MESSAGES = 200 };

void sim_delay_draw(struct sim *s, struct book *b)
{
    b->has_delays = sim_chance(s, 3);
    if (sim_chance(s, 3)) {
        b->settings.deduplication_window_ms = (int64_t)sim_range(s, 1, WINDOW_MAX_MS);
        b->settings.deduplication_max_ids = (sim_chance(s, 4) ? sim_range(s, 1, 200) : 0) & 0xff;
    }
}

int64_t sim_delay_of_publish(struct sim *s, struct book *b, uint32_t id)
{
    struct message *m = &b->messages[id - 1];
    m->message_id = id;
    if (b->settings.deduplication_window_ms > 0 && id > 1 && sim_chance(s, 3)) {
        const uint64_t earlier = id - sim_range(s, 1, id > RECENT_MESSAGES ? RECENT_MESSAGES : id - 1);
        m->message_id = b->messages[earlier - 1].message_id;
        struct message *first = &b->messages[m->message_id - 1];
        m->same_id = first->same_id;
        first->same_id = id;
    }
    const uint64_t delay_ms = b->has_delays && sim_chance(s, 2) ? sim_range(s, 1, DELAY_MAX_MS) : 0;
    m->due_at = delay_ms > 0 ? s->now + delay_ms * SIM_MS : 0;
    return (int64_t)delay_ms;
}

// Walks the messages that have the id of `m`, itself included. Start with `at` NULL; NULL ends the walk.
static const struct message *next_with_id(const struct book *b, const struct message *m,
                                          const struct message *at)
{
    const uint32_t id = at ? at->same_id : m->message_id;
    return id > 0 ? &b->messages[id - 1] : NULL;
}

static bool are_within(const struct message *a, const struct message *b, int64_t ms)
{
    return a->stamp_ms - b->stamp_ms < ms && b->stamp_ms - a->stamp_ms < ms;
}

const char *sim_delay_what_is_wrong(struct sim *s, const struct book *b, const struct message *m)
{
    // A leader that starts while its wall clock is ahead cannot tell that from a long outage.
    if (s->now < m->due_at && m->published_at > queue_state(s)->clock_ahead_until) {
        return "comes before it is due";
    }
    for (const struct message *o = NULL; (o = next_with_id(b, m, o)) != NULL;) {
        if (o != m && (o->deliveries > 0 || o->is_forwarded) &&
            are_within(m, o, b->settings.deduplication_window_ms)) {
            return "is a duplicate inside the window";
        }
    }
    return NULL;
}

bool sim_delay_may_be_duplicate(const struct book *b, const struct message *m)
{
    for (const struct message *o = NULL; (o = next_with_id(b, m, o)) != NULL;) {
        if (o->index != 0 && o->index < m->index && !o->is_rejected &&
            (o->is_purged || sim_expiry_is_accounted(b, o)) &&
            are_within(m, o, b->settings.deduplication_window_ms + WINDOW_MARGIN_MS)) {
            return m->deliveries == 0;
        }
    }
    return false;
}
