// SPDX-License-Identifier: Apache-2.0
// What a connection may hold, when it waits for memory, and what it loses if it keeps memory that others need
// (docs/limits.md).
//
// While the share for unfinished messages is spent, only one connection of the worker may add to them. It
// makes room for the others by finishing its messages.
#include "node/base/log.h"
#include "node/protocol/amqp10/client.h"

enum {
    CHECK_MS = 1000,
    STALLED_CHECKS_MAX = 30,
    UNREAD_PROBE_MS = 5000,
    PARTIAL_BYTES_MAX = 128 << 20,  // For one connection,
    PARTIAL_BYTES_SPARE = 8 << 20,  // which may always have this much beside one message of the largest size.
    PARTIAL_GROWTH_MIN = 1 << 20,   // Less than this does not count as progress.
    LARGE_MESSAGE_BYTES = 128 << 10,
    LINK_BYTES_ALWAYS = 64 << 10,  // The links of a connection may take this much until the share is spent.
    UNSETTLED_ALWAYS = 1024,       // A connection may have this many, however short memory is.
    ALLOWANCE_MAX = 4096,
    ALLOWANCE_BYTES = 4 << 20,
    SIZE_DECAY = 256,  // The largest size is forgotten by this fraction with each smaller one.
};

static bool is_spent(const struct amqp10_service *s, enum budget_kind kind)
{
    return budget_is_spent(s->shared->budget, kind);
}

// ---- from the client ----

void amqp10_traffic_add(struct amqp10_traffic *t, size_t bytes)
{
    const uint32_t remembered = t->bytes_max - t->bytes_max / SIZE_DECAY;
    t->bytes_max = bytes > remembered ? (uint32_t)bytes : remembered;
    t->count += t->count < ALLOWANCE_MAX;
}

// With a small allowance, a fast sender waits for a round trip after each few messages, and the queue writes
// them in small batches. So it grows with what the client has sent, as far as such messages fit into memory.
uint32_t amqp10_allowance(const struct amqp10_client *c, const struct amqp10_traffic *t, uint32_t least)
{
    const uint64_t bytes = budget_window(c->service->shared->budget, BUDGET_PUBLISHES, ALLOWANCE_BYTES);
    const uint32_t fitting = (uint32_t)bytes / (t->bytes_max + 1);
    const uint32_t most = fitting < t->count ? fitting : t->count;
    return most > least ? most : least;
}

static bool wait_in(struct amqp10_client *c, struct list *waiting)
{
    list_remove(&c->waiting_link);
    list_add_tail(waiting, &c->waiting_link);
    return false;
}

bool amqp10_may_receive(struct amqp10_client *c, bool has_more)
{
    struct amqp10_service *s = c->service;
    c->is_overdrawn = c->is_overdrawn && is_spent(s, BUDGET_PUBLISHES);
    if (c->is_overdrawn) {
        return wait_in(c, &s->awaiting_publishes);
    }
    if (!is_spent(s, BUDGET_PARTIAL)) {
        s->finishing = NULL;
    } else if (has_more && s->finishing && s->finishing != c) {
        return wait_in(c, &s->awaiting_partial);
    } else if (has_more) {
        s->finishing = c;
    }
    return true;
}

bool amqp10_may_modify(struct amqp10_client *c)
{
    return !is_spent(c->service, BUDGET_PUBLISHES) || wait_in(c, &c->service->awaiting_publishes);
}

static void wake(struct list *waiting)
{
    for (struct list *item; (item = list_pop(waiting));) {
        amqp10_go_on(list_entry(item, struct amqp10_client, waiting_link));
    }
}

void amqp10_wake_waiting(struct amqp10_service *s)
{
    if (!is_spent(s, BUDGET_PUBLISHES)) {
        wake(&s->awaiting_publishes);
    }
    if (!s->finishing || !is_spent(s, BUDGET_PARTIAL)) {
        wake(&s->awaiting_partial);
    }
}

uint64_t amqp10_partial_max(const struct amqp10_service *s)
{
    const uint64_t share = s->shared->budget->accounts[BUDGET_PARTIAL].limit;
    const uint64_t most = share < PARTIAL_BYTES_MAX ? share : PARTIAL_BYTES_MAX;
    const uint64_t least = (uint64_t)s->node->max_message_size + PARTIAL_BYTES_SPARE;
    return most > least ? most : least;
}

void amqp10_partial_changed(struct amqp10_link *l)
{
    struct amqp10_client *c = l->session->client;
    c->partial_bytes += l->message.len - l->partial_bytes;
    l->partial_bytes = l->message.len;
    if (l->partial_bytes == 0 || l->partial_bytes >= l->progress_bytes + PARTIAL_GROWTH_MIN) {
        l->progress_bytes = l->partial_bytes;
        l->stalled_checks = 0;
    }
    if (l->partial_bytes == 0) {
        list_remove(&l->partial_link);
    } else if (list_is_empty(&l->partial_link)) {
        list_add_tail(&c->partials, &l->partial_link);
    }
    if (c->partial_bytes == 0 && c->service->finishing == c) {
        c->service->finishing = NULL;
    }
}

// A third of what is left is a quarter of the whole share for the first connection that takes all it may.
bool amqp10_has_room_for_link(const struct amqp10_client *c)
{
    const uint64_t left = budget_left(c->service->shared->budget, BUDGET_INPUT);
    return c->link_bytes == 0 ||
           (left > 0 && (c->link_bytes < LINK_BYTES_ALWAYS || c->link_bytes < left / 3));
}

// ---- to the client ----

bool amqp10_is_short_of_output(const struct amqp10_client *c, uint64_t message_bytes)
{
    const uint64_t window = budget_window(c->service->shared->budget, BUDGET_OUTPUT, UINT64_MAX);
    return (c->unsettled_count >= UNSETTLED_ALWAYS &&
            c->unsettled_count * AMQP10_UNSETTLED_BYTES >= window) ||
           (is_spent(c->service, BUDGET_OUTPUT) &&
            (c->held_bytes > 0 || message_bytes >= LARGE_MESSAGE_BYTES));
}

// ---- the check of every second ----

// The time does not count while it is the node that keeps the client from sending.
static void check_partials(struct amqp10_client *c)
{
    if (!c->is_reading || !is_spent(c->service, BUDGET_PARTIAL) ||
        session_service_alarms(c->service->sessions) != 0) {
        return;
    }
    struct list all;
    list_init(&all);
    list_splice(&all, &c->partials);
    for (struct list *item; (item = list_pop(&all));) {
        struct amqp10_link *l = list_entry(item, struct amqp10_link, partial_link);
        list_add_tail(&c->partials, item);
        if (++l->stalled_checks > STALLED_CHECKS_MAX) {
            amqp10_link_fail(l, AMQP10_OVER_LIMIT,
                             "a message has been unfinished for 30 s, and other clients need its memory");
        }
    }
}

// A client can leave a delivery with the node by not reading, or by keeping its window or its credit closed.
static void check_output(struct amqp10_client *c)
{
    const bool is_needed = is_spent(c->service, BUDGET_OUTPUT);
    const bool is_unread = amqp10_output_waiting(c) > 0 && c->sent_count == c->checked_sent;
    const bool is_held = c->held_bytes >= LARGE_MESSAGE_BYTES && c->transfer_count == c->checked_transfers;
    c->unread_checks = is_unread ? c->unread_checks + 1 : 0;
    c->held_checks = is_held ? c->held_checks + 1 : 0;
    c->checked_sent = c->sent_count;
    c->checked_transfers = c->transfer_count;
    if (c->unread_checks > STALLED_CHECKS_MAX && (is_needed || !c->is_reading)) {
        log_warning("connection %s: closing: the client has read nothing for 30 s", c->session.name);
        amqp10_close_socket(c, true);
    } else if (c->held_checks > STALLED_CHECKS_MAX && is_needed) {
        amqp10_close(c, AMQP10_OVER_LIMIT,
                     "the client has taken no delivery for 30 s, and other clients need the memory");
    }
}

uint64_t amqp10_check_at(const struct amqp10_client *c)
{
    const bool is_needed = !c->is_reading || c->is_starved || amqp10_output_waiting(c) > 0 ||
                           c->held_bytes > 0 || c->partial_bytes > 0;
    return is_needed ? c->check_at : UINT64_MAX;
}

void amqp10_check(struct amqp10_client *c)
{
    const uint64_t now = amqp10_now(c);
    c->check_at = now + CHECK_MS * AMQP10_NS_PER_MS;
    c->abandoned_count = 0;
    check_partials(c);
    check_output(c);
    if (c->is_starved) {
        c->is_starved = false;
        amqp10_wake_stalled(c);
    }
    if (c->is_reading || c->state != AMQP10_RUNNING) {
        return;
    }
    amqp10_go_on(c);
    // A client that has gone while it is not read is only noticed by writing to it.
    if (map_count(&c->consumers) > 0 && amqp10_output_waiting(c) == 0 &&
        now >= c->received_at + UNREAD_PROBE_MS * AMQP10_NS_PER_MS) {
        amqp10_put_empty_frame(&c->out);
        amqp10_output_added(c);
    }
}
