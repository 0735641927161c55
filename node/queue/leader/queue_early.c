// SPDX-License-Identifier: Apache-2.0
// The early deliveries of one consumer: assignments that the preview has made and the state has not yet
// (queue_ahead.c). They are sent after the consumer's unsettled messages, and leave the list when the state
// makes them too. The list may be emptied at any time, because the state then delivers them as usual.
#include "node/queue/leader/queue_leader.h"

static struct queue_unsettled *items_of(const struct queue_server_consumer *c, size_t *count)
{
    *count = c->early.len / sizeof(struct queue_unsettled);
    return (struct queue_unsettled *)(void *)c->early.ptr;
}

uint32_t queue_early_add(struct queue_server_consumer *c, const struct queue_fsm_consumer *preview,
                         uint64_t after)
{
    size_t count;
    const struct queue_unsettled *items = items_of(c, &count);
    const uint64_t known = count > c->early_start ? items[count - 1].number : c->fsm->next_number - 1;
    uint32_t added = 0;
    for (const struct queue_unsettled *u = queue_fsm_next(preview, after > known ? after : known); u;
         u = queue_fsm_next(preview, u->number)) {
        buf_bytes(&c->early, u, sizeof(*u));
        added++;
    }
    return added;
}

const struct queue_unsettled *queue_early_next(const struct queue_server_consumer *c, uint64_t number)
{
    size_t count, low = c->early_start;
    const struct queue_unsettled *items = items_of(c, &count);
    if (low == count || items[count - 1].number <= number) {
        return NULL;
    }
    // The numbers mostly have no gaps.
    const uint64_t behind = items[count - 1].number - number;
    if (behind <= count - low && items[count - behind].number == number + 1) {
        return &items[count - behind];
    }
    for (size_t high = count - 1; low < high;) {
        const size_t middle = low + (high - low) / 2;
        if (items[middle].number <= number) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return &items[low];
}

void queue_early_committed(struct queue_server_consumer *c)
{
    size_t count;
    const struct queue_unsettled *items = items_of(c, &count);
    for (; c->early_start < count && items[c->early_start].number < c->fsm->next_number; c->early_start++) {
        // With another message under this number, the client's acknowledgement would remove the wrong one.
        const struct queue_unsettled *u = queue_fsm_next(c->fsm, items[c->early_start].number - 1);
        assert(u && u->number == items[c->early_start].number);
        assert(u->ref == items[c->early_start].ref);
    }
    if (c->early_start > 0 && c->early_start >= count - c->early_start) {
        buf_consume(&c->early, c->early_start * sizeof(*items));
        c->early_start = 0;
    }
}

void queue_early_clear(struct queue_server_consumer *c)
{
    buf_deinit(&c->early);
    c->early_start = 0;
    list_remove(&c->commit_wait);
}
