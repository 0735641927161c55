// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/messages/feeders.h"
#include "node/broker/routing/route.h"
#include "node/mgmt/messages/mover.h"
#include <stdlib.h>

enum { COUNTS_TIMEOUT_MS = 5000 };

enum feeder_state { FEEDER_ASKED, FEEDER_COUNTED, FEEDER_UNREACHABLE };

struct feeder {
    uint64_t group;       // First: the key.
    struct feeders *all;  // NULL once that is destroyed. The answer then frees the feeder.
    struct queue_target target;
    struct room room;
    enum feeder_state state;
    bool is_to_expire;
    uint64_t count, bytes;
    uint64_t search;  // The last one that has met it.
};

struct feeders {
    struct feeders_config config;
    // An exchange with or without a key -> a struct buf with the names of the queues that dead-letter to it.
    struct map routes;
    // A queue's group -> a struct buf of pointers to the values of `routes` that may lead to it.
    struct map incoming;
    struct buf to_any;  // The same for the routes that may lead to every queue.
    struct map asked;   // struct feeder
    uint32_t waiting;   // For so many of them.
    uint64_t search;    // Counts the calls of feeders_count.
};

// ---- the routes ----

struct indexing {
    struct feeders *feeders;
    struct broker_vhost *vhost;
    struct buf key;  // In `routes`.
};

static void add_incoming(struct feeders *f, const struct broker_route *route, struct buf *names)
{
    for (uint32_t i = 0; i < route->count; i++) {
        const uint64_t group = route->queues[i]->target->group;
        struct buf *incoming = map_get(&f->incoming, group);
        if (!incoming) {
            incoming = mem_zalloc(sizeof(*incoming));
            map_put(&f->incoming, group, incoming);
        }
        buf_bytes(incoming, &names, sizeof(struct buf *));
    }
}

static void index_queue(void *ctx, const struct broker_queue *q)
{
    struct indexing *in = ctx;
    struct feeders *f = in->feeders;
    struct queue_settings s;
    broker_queue_settings(q, &s);
    const bool has_exchange = s.dead_lettering != QUEUE_DEAD_LETTER_NONE;
    const struct broker_exchange *x =
        has_exchange ? broker_exchange_find(in->vhost, s.dead_letter_exchange) : NULL;
    if (!x) {
        return;
    }
    struct broker_route route = {0};
    if (s.has_dead_letter_key) {
        broker_route(f->config.broker, in->vhost, x, &s.dead_letter_key, 1, (struct span){0},
                     (struct span){0}, NULL, &route);
    }
    in->key.len = 0;
    buf_str32be(&in->key, x->name);
    if (route.is_cacheable) {
        buf_str32be(&in->key, s.dead_letter_key);
    }
    struct buf *names = map_get_bytes(&f->routes, buf_span(&in->key));
    if (!names) {
        names = mem_zalloc(sizeof(*names));
        map_put_bytes(&f->routes, buf_span(&in->key), names);
        if (route.is_cacheable || broker_route_any(f->config.broker, x, &route)) {
            add_incoming(f, &route, names);
        } else {
            buf_bytes(&f->to_any, &names, sizeof(struct buf *));
        }
    }
    buf_str32be(names, q->name);
}

// ---- the counts ----

static void on_counts(void *ctx, enum rc rc, const struct queue_info *info)
{
    struct feeder *feeder = ctx;
    struct feeders *f = feeder->all;
    if (!f) {
        free(feeder);
        return;
    }
    assert(feeder->state == FEEDER_ASKED);
    feeder->state = rc == RC_OK || rc == RC_NOT_FOUND ? FEEDER_COUNTED : FEEDER_UNREACHABLE;
    if (rc == RC_OK) {
        room_measure(&feeder->room, info);
        feeder->is_to_expire = room_lets_expire(&feeder->room, info->lacks_deadlines ? -1 : INT64_MAX);
        feeder->count = info->ready + info->delayed + info->dead_letters;
        feeder->bytes = info->ready_bytes;
    }
    if (--f->waiting == 0) {
        f->config.idle(f->config.ctx);
    }
}

static struct feeder *feeder_of(struct feeders *f, const struct broker_queue *q)
{
    struct feeder *feeder = map_get(&f->asked, q->target->group);
    if (!feeder) {
        feeder = mem_alloc(sizeof(*feeder));
        *feeder = (struct feeder){.group = q->target->group, .all = f, .room = mover_room_of(q)};
        queue_target_copy(&feeder->target, q->target);
        map_put(&f->asked, feeder->group, feeder);
        f->waiting++;
        queue_info_get(f->config.queues, &feeder->target, COUNTS_TIMEOUT_MS, on_counts, feeder);
    }
    return feeder;
}

struct search {
    struct feeders *feeders;
    struct broker_vhost *vhost;
    uint64_t group;    // Of the queue whose feeders are searched.
    bool is_refusing;  // The feeders that are being visited lead straight to it, and it refuses an excess.
    bool is_complete;
    struct buf behind;  // The groups of the feeders that pass on what expires into them, yet to be visited.
    uint64_t most;      // Messages in one feeder.
    struct feeder_backlog *sum;
};

static void add_backlog(struct search *s, const struct feeder *feeder, struct span name)
{
    s->sum->count += feeder->count;
    s->sum->bytes += feeder->bytes;
    s->sum->bodies_only += feeder->room.counts_bodies_only ? feeder->count : 0;
    s->sum->includes_source |= feeder->group == s->feeders->config.source_group;
    if (feeder->count > s->most) {
        s->most = feeder->count;
        s->sum->largest = escape_name(name);
    }
    if (room_lets_expire(&feeder->room, -1)) {
        buf_u64(&s->behind, feeder->group);
    }
}

static void visit_queue(struct search *s, const struct broker_queue *q)
{
    struct feeder *feeder = feeder_of(s->feeders, q);
    const bool waits_for_room = s->is_refusing && feeder->room.counts_dead_letters;
    if (feeder->search == s->feeders->search || waits_for_room) {
        return;
    }
    feeder->search = s->feeders->search;
    if (feeder->state == FEEDER_ASKED) {
        s->is_complete = false;
    } else if (feeder->state == FEEDER_UNREACHABLE) {
        s->sum->unreachable = escape_name(q->name);
    } else if (feeder->is_to_expire) {
        add_backlog(s, feeder, q->name);
    }
}

static void visit_routes(struct search *s, const struct buf *routes)
{
    for (size_t i = 0; routes && i < routes->len / sizeof(struct buf *); i++) {
        const struct buf *names = ((struct buf *const *)(const void *)routes->ptr)[i];
        for (struct reader r = reader_of(buf_span(names)); reader_left(&r) > 0;) {
            const struct broker_queue *q = broker_queue_find(s->vhost, reader_str32be(&r));
            if (q && q->target->group != s->group) {
                visit_queue(s, q);
            }
        }
    }
}

bool feeders_count(struct feeders *f, struct broker_vhost *v, const struct broker_queue *q,
                   struct feeder_backlog *out)
{
    *out = (struct feeder_backlog){0};
    f->search++;
    struct search s = {.feeders = f,
                       .vhost = v,
                       .group = q->target->group,
                       .is_refusing = mover_room_of(q).limit == ROOM_REFUSES,
                       .is_complete = true,
                       .sum = out};
    visit_routes(&s, map_get(&f->incoming, s.group));
    visit_routes(&s, &f->to_any);
    s.is_refusing = false;
    for (size_t i = 0; i < s.behind.len / sizeof(uint64_t); i++) {
        visit_routes(&s, map_get(&f->incoming, ((const uint64_t *)(const void *)s.behind.ptr)[i]));
        if (i == 0) {
            visit_routes(&s, &f->to_any);
        }
    }
    buf_deinit(&s.behind);
    return s.is_complete;
}

bool feeders_are_idle(const struct feeders *f)
{
    return !f || f->waiting == 0;
}

struct feeders *feeders_create(const struct feeders_config *config, struct broker_vhost *v)
{
    struct feeders *f = mem_zalloc(sizeof(*f));
    f->config = *config;
    map_init_bytes(&f->routes);
    map_init_u64(&f->incoming);
    map_init_keyed(&f->asked);
    struct indexing in = {.feeders = f, .vhost = v};
    broker_queue_each(v, index_queue, &in);
    buf_deinit(&in.key);
    return f;
}

static void destroy_buffers(struct map *buffers)
{
    uint32_t pos = 0;
    for (struct buf *b; (b = map_next(buffers, &pos, NULL, NULL));) {
        buf_deinit(b);
        free(b);
    }
    map_deinit(buffers);
}

void feeders_destroy(struct feeders *f)
{
    if (!f) {
        return;
    }
    uint32_t pos = 0;
    for (struct feeder *feeder; (feeder = map_next(&f->asked, &pos, NULL, NULL));) {
        feeder->all = NULL;
        if (feeder->state != FEEDER_ASKED) {
            free(feeder);
        }
    }
    map_deinit(&f->asked);
    destroy_buffers(&f->routes);
    destroy_buffers(&f->incoming);
    buf_deinit(&f->to_any);
    free(f);
}
