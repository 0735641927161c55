// SPDX-License-Identifier: Apache-2.0
// Finds the senders whose queue has been deleted, so that they are detached without sending again.
//
// After a change of the broker's metadata, a pass looks up the queue of each sender. Passes run in slices and
// keep a distance, so a burst of declarations costs no more than a few of them.
#include "node/base/units.h"
#include "node/protocol/amqp10/client.h"

enum { PASS_DISTANCE_MS = 250, LINKS_PER_TURN = 1024 };

void amqp10_publish_watch(struct amqp10_link *l)
{
    struct amqp10_service *s = l->session->client->service;
    if (list_is_empty(&l->watched_link)) {
        list_add_tail(&s->watched, &l->watched_link);
        s->watched_count++;
    }
}

void amqp10_publish_unwatch(struct amqp10_link *l)
{
    if (!list_is_empty(&l->watched_link)) {
        list_remove(&l->watched_link);
        l->session->client->service->watched_count--;
    }
}

uint64_t amqp10_targets_next(const struct amqp10_service *s)
{
    if (s->unchecked_count > 0) {
        return 0;
    }
    const bool has_changed = s->watched_count > 0 && s->checked_version != broker_version(s->shared->broker);
    return has_changed ? s->next_pass_at : UINT64_MAX;
}

static void check(struct amqp10_link *l)
{
    struct broker_vhost *v = session_vhost(&l->session->client->session);
    l->is_queue_deleted = v && !broker_queue_find(v, amqp10_key_of(&l->address));
    if (l->is_queue_deleted) {
        amqp10_link_due(l);
    }
}

void amqp10_targets_check(struct amqp10_service *s)
{
    const uint64_t at = amqp10_targets_next(s);
    if (at == UINT64_MAX || clock_mono_ns(s->shared->clock) < at) {
        return;
    }
    if (s->unchecked_count == 0) {
        s->unchecked_count = s->watched_count;
        s->checked_version = broker_version(s->shared->broker);
        s->next_pass_at = clock_mono_ns(s->shared->clock) + PASS_DISTANCE_MS * NS_PER_MS;
    }
    for (uint32_t i = 0; i < LINKS_PER_TURN && s->unchecked_count > 0; i++) {
        struct list *item = list_pop(&s->watched);
        s->unchecked_count = item ? s->unchecked_count - 1 : 0;
        if (item) {
            list_add_tail(&s->watched, item);
            check(list_entry(item, struct amqp10_link, watched_link));
        }
    }
}
