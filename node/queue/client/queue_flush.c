// SPDX-License-Identifier: Apache-2.0
// A flush holds no session, so each may end or be freed meanwhile (queue_flush.h).
#include "node/queue/queue_flush.h"
#include "node/queue/wire/queue_parts.h"

void queue_flush_init(struct queue_flush *f, struct queue_service *q, uint64_t group)
{
    f->group = group;
    map_init_u64(&f->last_seqs);
    const struct queue_link *link = map_get(&q->links, group);
    if (!link) {
        return;
    }
    list_each(item, &link->sessions)
    {
        const struct queue_session *s = list_entry(item, struct queue_session, in_link);
        if (s->pending[QUEUE_STREAM_PUBLISH].count > 0) {
            const uintptr_t last = queue_pending_last(&s->pending[QUEUE_STREAM_PUBLISH]);
            map_put(&f->last_seqs, (uintptr_t)s, (void *)last);  // NOLINT(performance-no-int-to-ptr)
        }
    }
}

bool queue_flush_is_done(const struct queue_flush *f, struct queue_service *q)
{
    const struct queue_link *link = map_get(&q->links, f->group);
    if (!link || map_count(&f->last_seqs) == 0) {
        return true;
    }
    list_each(item, &link->sessions)
    {
        const struct queue_session *s = list_entry(item, struct queue_session, in_link);
        const struct queue_pending *pending = &s->pending[QUEUE_STREAM_PUBLISH];
        if (pending->count > 0 && pending->first <= (uintptr_t)map_get(&f->last_seqs, (uintptr_t)s)) {
            return false;
        }
    }
    return true;
}

void queue_flush_deinit(struct queue_flush *f)
{
    map_deinit(&f->last_seqs);
}
