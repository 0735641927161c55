// SPDX-License-Identifier: Apache-2.0
#include "node/base/history.h"
#include "node/base/map.h"
#include "node/base/mem.h"
#include "node/base/slab.h"
#include <assert.h>
#include <stdlib.h>

enum { OLD_COMMAND_TICKS = 3 };

static _Thread_local struct {
    bool is_started;
    int64_t started_ms;
    struct map vhosts;  // Name -> struct history_vhost, of which the map holds one reference.
    struct map queues;  // Group id -> struct history_queue.
    struct history_vhost *last_vhost;
} own;

// ---- Vhosts ----

static struct history_vhost *find_vhost(struct span name)
{
    if (own.is_started && (!own.last_vhost || !span_equal(own.last_vhost->name, name))) {
        own.last_vhost = map_get_bytes(&own.vhosts, name);
    }
    return own.last_vhost;
}

const struct history_vhost *history_vhost_find(struct span name)
{
    return find_vhost(name);
}

struct history_vhost *history_vhost_hold(struct span name)
{
    struct history_vhost *v = find_vhost(name);
    if (!v) {
        v = mem_zalloc(sizeof(*v));
        v->name = span_of(mem_strndup(name.ptr, name.len), name.len);
        if (own.is_started) {
            v->refs++;
            map_put_bytes(&own.vhosts, v->name, v);
        }
    }
    v->refs++;
    return v;
}

void history_vhost_release(struct history_vhost *v)
{
    if (v && --v->refs == 0) {
        series_deinit(&v->messages.series);
        series_deinit(&v->bytes.series);
        series_deinit(&v->lengths_series);
        free((void *)v->name.ptr);
        free(v);
    }
}

void history_vhost_forget(struct span name)
{
    if (own.is_started) {
        own.last_vhost = NULL;
        history_vhost_release(map_remove_bytes(&own.vhosts, name));
    }
}

void history_vhost_lengths(struct span name, const struct history_lengths *before,
                           const struct history_lengths *after)
{
    static const struct history_lengths none;
    before = before ? before : &none;
    if (memcmp(before, after ? after : &none, sizeof(none)) == 0 || !(after || find_vhost(name))) {
        return;
    }
    struct history_vhost *v = history_vhost_hold(name);
    series_touch(&v->lengths_series, SERIES_TOTAL, v->lengths.of, HISTORY_LENGTHS);
    for (size_t i = 0; i < HISTORY_LENGTHS; i++) {
        v->lengths.of[i] += (after ? after->of[i] : 0) - before->of[i];
    }
    history_vhost_release(v);
}

// ---- Queues ----

static struct history_queue *find_queue(uint64_t group)
{
    return own.is_started ? map_get(&own.queues, group) : NULL;
}

const struct history_queue *history_queue_find(uint64_t group)
{
    return find_queue(group);
}

static void set_queue(struct history_queue *q, const struct history_lengths *lengths, enum history_role role)
{
    series_touch(&q->series, SERIES_WATCHED, q->values, HISTORY_QUEUE_FIELDS);
    if (lengths) {
        memcpy(q->values, lengths->of, sizeof(lengths->of));
    }
    q->values[HISTORY_ROLE] = role;
}

void history_queue_changed(uint64_t group, const struct history_lengths *before,
                           const struct history_lengths *after, enum history_role role, int64_t stamp_ms)
{
    struct history_queue *q = find_queue(group);
    if (!q && own.is_started && stamp_ms >= own.started_ms &&
        (stamp_ms == INT64_MAX || series_tick_at(stamp_ms) + OLD_COMMAND_TICKS > series_tick)) {
        q = slab_zalloc(sizeof(*q));
        q->group = group;
        memcpy(q->values, before->of, sizeof(before->of));
        map_put(&own.queues, group, q);
    }
    if (q) {
        set_queue(q, after, role);
    }
}

void history_queue_set(uint64_t group, const struct history_lengths *lengths, enum history_role role)
{
    struct history_queue *q = find_queue(group);
    if (q) {
        set_queue(q, lengths, role);
    }
}

void history_queue_each(void (*each)(void *ctx, const struct history_queue *q), void *ctx)
{
    uint32_t pos = 0;
    for (const struct history_queue *q; own.is_started && (q = map_next(&own.queues, &pos, NULL, NULL));) {
        each(ctx, q);
    }
}

void history_queue_forget(uint64_t group)
{
    struct history_queue *q = own.is_started ? map_remove(&own.queues, group) : NULL;
    if (q) {
        series_deinit(&q->series);
        slab_free(q, sizeof(*q));
    }
}

static void on_expired(struct time_series *s)
{
    history_queue_forget(container_of(s, struct history_queue, series)->group);
}

// ---- Life ----

void history_start(const struct clock *clock, uint64_t bytes_max)
{
    assert(!own.is_started);
    series_start(clock, bytes_max, on_expired);
    own.is_started = true;
    own.started_ms = series_now_ms();
    map_init_borrowed(&own.vhosts);
    map_init_keyed(&own.queues);
}

void history_stop(void)
{
    if (!own.is_started) {
        return;
    }
    uint32_t pos = 0;
    for (const struct history_queue *q; (q = map_next(&own.queues, &pos, NULL, NULL));) {
        history_queue_forget(q->group);
    }
    pos = 0;
    for (const struct history_vhost *v; (v = map_next(&own.vhosts, &pos, NULL, NULL));) {
        history_vhost_forget(v->name);
    }
    map_deinit(&own.queues);
    map_deinit(&own.vhosts);
    own.is_started = false;
    series_stop();
}
