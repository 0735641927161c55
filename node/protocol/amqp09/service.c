// SPDX-License-Identifier: Apache-2.0
// The connections of one worker. Work that callbacks put off is done at the start of a turn, in this order:
// free released channels, let channels go on whose answer has come, parse what paused connections have left.
#include "node/protocol/amqp09/service.h"
#include <stdlib.h>

enum { CONVERTED_KEEP_BYTES = 64 << 10 };  // The buffer of a larger converted body is freed after the turn.

struct amqp09 *amqp09_create(const struct amqp09_config *config)
{
    struct amqp09 *s = mem_zalloc(sizeof(*s));
    s->config = *config;
    s->shared = session_service_config(config->sessions);
    if (s->config.max_message_size == 0) {
        s->config.max_message_size = LIMIT_MESSAGE_BYTES_DEFAULT;
    }
    if (s->config.max_message_size > LIMIT_MESSAGE_BYTES_MAX) {
        s->config.max_message_size = LIMIT_MESSAGE_BYTES_MAX;
    }
    if (s->config.handshake_timeout_ms == 0) {
        s->config.handshake_timeout_ms = 10000;
    }
    rng_seed(&s->rng, config->rng_seed);
    list_init(&s->connections);
    list_init(&s->ready);
    list_init(&s->resumed);
    list_init(&s->graves);
    list_init(&s->unroutable);
    list_init(&s->asked);
    list_init(&s->granting);
    list_init(&s->partials);
    list_init(&s->starved);
    return s;
}

static void bury(struct amqp09 *s)
{
    list_each(grave, &s->graves)
    {
        channel_free(list_entry(grave, struct channel, link));
    }
}

void amqp09_destroy(struct amqp09 *s)
{
    assert(list_is_empty(&s->connections));
    bury(s);
    buf_deinit(&s->scratch);
    buf_deinit(&s->scratch_more);
    convert_buffers_deinit(&s->converted);
    free(s);
}

// Takes the items there are now; those added meanwhile wait for the next turn.
static void take(struct list *to, struct list *from)
{
    list_init(to);
    list_splice(to, from);
}

// Looks at the operations queues have not answered; any of them may end, with others of its connection.
static void look_at_asked(struct amqp09 *s)
{
    struct list now;
    struct list *item;
    take(&now, &s->asked);
    while ((item = list_pop(&now))) {
        list_add_tail(&s->asked, item);
        operation_look(list_entry(item, struct operation, link));
    }
    s->look_at = amqp09_later(s, OPERATION_LOOK_MS);
}

void amqp09_turn_begin(struct amqp09 *s)
{
    bury(s);
    struct list now;
    struct list *item;
    take(&now, &s->ready);
    while ((item = list_pop(&now))) {
        channel_go_on(list_entry(item, struct channel, ready_link));
    }
    take(&now, &s->resumed);
    while ((item = list_pop(&now))) {
        amqp09_resume(list_entry(item, struct amqp09_client, resume_link));
    }
    if (!list_is_empty(&s->asked) && amqp09_now(s) >= s->look_at) {
        look_at_asked(s);
    }
}

static bool has_too_many_partials(const struct amqp09 *s)
{
    const struct budget_account *a = &s->shared->budget->accounts[BUDGET_PARTIAL];
    return a->used > (s->config.partial_bytes_max > 0 ? s->config.partial_bytes_max : a->limit);
}

// The oldest may always go on: it makes room for the others.
static void resume_partials(struct amqp09 *s)
{
    const bool is_over = has_too_many_partials(s);
    list_each(item, &s->partials)
    {
        amqp09_set_pause(list_entry(item, struct amqp09_client, partial_link), PAUSE_PARTIAL, false);
        if (is_over) {
            break;
        }
    }
}

static uint64_t channels_turn_end(struct amqp09 *s)
{
    struct list now;
    struct list *item;
    const bool has_waited = !list_is_empty(&s->unroutable);
    take(&now, &s->unroutable);
    while ((item = list_pop(&now))) {
        channel_publish_retry(list_entry(item, struct channel, unroutable_link));
    }
    if (!list_is_empty(&s->ready) || !list_is_empty(&s->resumed) || !list_is_empty(&s->graves)) {
        return 0;
    }
    const uint64_t look_at = list_is_empty(&s->asked) ? UINT64_MAX : s->look_at;
    if (list_is_empty(&s->unroutable)) {
        return has_waited ? 0 : look_at;  // What was published then is sent in the next turn.
    }
    const uint64_t retry_at = amqp09_later(s, UNROUTABLE_RETRY_MS);
    return retry_at < look_at ? retry_at : look_at;
}

uint64_t amqp09_turn_end(struct amqp09 *s)
{
    s->converted.body.len = 0;
    buf_shrink(&s->converted.body, CONVERTED_KEEP_BYTES);
    if (s->has_held_partials && !budget_is_spent(s->shared->budget, BUDGET_PUBLISHES)) {
        // Messages from other nodes count too, and nothing announces that those have ended.
        s->has_held_partials = !list_is_empty(&s->partials) && has_too_many_partials(s);
        resume_partials(s);
    }
    const uint64_t starved_at = list_is_empty(&s->starved) ? UINT64_MAX : connections_feed_starved(s);
    const uint64_t channels_at = channels_turn_end(s);
    const uint64_t grants_at = shared_prefetch_turn(s);
    const uint64_t due = starved_at < channels_at ? starved_at : channels_at;
    return grants_at < due ? grants_at : due;
}

void amqp09_make_name(struct amqp09 *s, const char *prefix, char *to)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    size_t n = strlen(prefix);
    assert(n + 23 <= 64);
    memcpy(to, prefix, n);
    uint64_t bits = 0;
    for (int i = 0; i < 22; i++) {
        bits = i % 10 == 0 ? rng_next(&s->rng) : bits >> 6;
        to[n++] = digits[bits & 63];
    }
    to[n] = 0;
}

void amqp09_partial_changed(struct amqp09 *s, struct amqp09_client *c, int64_t change)
{
    budget_set(s->shared->budget, BUDGET_PARTIAL, &c->partial_bytes, c->partial_bytes + (uint64_t)change);
    if (c->partial_bytes == 0) {
        list_remove(&c->partial_link);
        amqp09_set_pause(c, PAUSE_PARTIAL, false);
    } else if (list_is_empty(&c->partial_link)) {
        list_add_tail(&s->partials, &c->partial_link);
    }
    if (change < 0) {
        resume_partials(s);
    } else {
        const bool is_held =
            c->partial_bytes >= BUDGET_WINDOW_MIN && budget_is_spent(s->shared->budget, BUDGET_PUBLISHES);
        if (is_held || (has_too_many_partials(s) && s->partials.next != &c->partial_link)) {
            s->has_held_partials = true;
            amqp09_set_pause(c, PAUSE_PARTIAL, true);
        }
    }
}
