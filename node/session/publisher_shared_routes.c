// SPDX-License-Identifier: Apache-2.0
// The routes over a worker's shared queue sessions (publisher_shared.h).
#include "node/session/publisher_parts.h"
#include <stdlib.h>

static size_t size_of(uint32_t count)
{
    return sizeof(struct shared_route) + count * sizeof(struct publisher_queue *);
}

static struct shared_route *route_create(struct session_service *s, uint64_t hash,
                                         struct publisher_queue *const *queues, uint32_t count)
{
    struct shared_route *r = mem_alloc(size_of(count));
    *r = (struct shared_route){.hash = hash, .service = s, .count = count};
    for (uint32_t i = 0; i < count; i++) {
        assert(queues[i]->publisher == s->shared.owner);
        r->queues[i] = queues[i];
        queues[i]->holds++;
    }
    budget_charge(s->budget, BUDGET_ROUTES, size_of(count));
    map_put(&s->shared.routes, hash, r);  // Another route with this hash stays valid, but is not found again.
    return r;
}

struct shared_route *shared_route_get(struct session_service *s, struct publisher_queue *const *queues,
                                      uint32_t count)
{
    assert(count > 0);
    uint64_t hash = 0;
    for (uint32_t i = 0; i < count; i++) {
        hash = hash_u64(hash ^ queues[i]->group);
    }
    struct shared_route *r = map_get(&s->shared.routes, hash);
    if (!r || r->count != count || memcmp(r->queues, queues, count * sizeof(struct publisher_queue *)) != 0) {
        r = route_create(s, hash, queues, count);
    }
    shared_route_hold(r);
    shared_route_release(s->shared.latest);
    s->shared.latest = r;
    return r;
}

struct shared_route *shared_route_hold(struct shared_route *r)
{
    r->refs++;
    return r;
}

void shared_route_release(struct shared_route *r)
{
    if (!r || --r->refs > 0) {
        return;
    }
    struct session_service *s = r->service;
    if (map_get(&s->shared.routes, r->hash) == r) {
        (void)map_remove(&s->shared.routes, r->hash);  // The value is `r`.
    }
    for (uint32_t i = 0; i < r->count; i++) {
        s->shared.has_unused |= r->queues[i]->holds == 1;
        publisher_queue_release(r->queues[i], 1);
    }
    budget_release(s->budget, BUDGET_ROUTES, size_of(r->count));
    free(r);
}

struct publisher_queue *const *shared_route_queues(const struct shared_route *r)
{
    return r->queues;
}

bool shared_route_has_lost_queue(const struct shared_route *r, struct broker_vhost *v, bool is_unproven)
{
    for (uint32_t i = 0; i < r->count; i++) {
        if (publisher_queue_is_lost(r->queues[i], v, is_unproven)) {
            return true;
        }
    }
    return false;
}
