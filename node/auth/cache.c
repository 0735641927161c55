// SPDX-License-Identifier: Apache-2.0
// All answers live equally long, so the oldest is both the first to expire and the one to evict.
#include "node/auth/cache.h"
#include <stdlib.h>

enum {
    ENTRY_OVERHEAD_BYTES = 80,  // In the map and the allocator.
    DROPS_AT_ONCE = 64          // More expired answers than this are left to later calls.
};

struct entry {
    struct list link;  // auth_cache.by_age
    uint64_t until_ns;
    size_t len;
    uint8_t key[SECRET_DIGEST_BYTES];
    uint8_t value[];
};

static uint64_t bytes_of(size_t len)
{
    return sizeof(struct entry) + len + ENTRY_OVERHEAD_BYTES;
}

static struct entry *oldest(const struct auth_cache *c)
{
    return list_is_empty(&c->by_age) ? NULL : list_entry(c->by_age.next, struct entry, link);
}

static void drop(struct auth_cache *c, struct entry *e)
{
    map_remove_bytes(&c->by_key, span_of(e->key, sizeof(e->key)));
    list_remove(&e->link);
    c->status.entries--;
    c->status.bytes -= bytes_of(e->len);
    free(e);
}

static void drop_expired(struct auth_cache *c, uint64_t now_ns)
{
    for (int i = 0; i < DROPS_AT_ONCE && oldest(c) && oldest(c)->until_ns <= now_ns; i++) {
        drop(c, oldest(c));
    }
}

void auth_cache_init(struct auth_cache *c, uint64_t bytes_max)
{
    *c = (struct auth_cache){.status.bytes_max = bytes_max};
    pthread_mutex_init(&c->lock, NULL);
    map_init_borrowed(&c->by_key);
    list_init(&c->by_age);
}

void auth_cache_deinit(struct auth_cache *c)
{
    auth_cache_clear(c);
    map_deinit(&c->by_key);
    pthread_mutex_destroy(&c->lock);
}

bool auth_cache_get(struct auth_cache *c, const uint8_t key[SECRET_DIGEST_BYTES], uint64_t now_ns,
                    struct buf *value, uint64_t *generation)
{
    pthread_mutex_lock(&c->lock);
    drop_expired(c, now_ns);
    const struct entry *e = map_get_bytes(&c->by_key, span_of(key, SECRET_DIGEST_BYTES));
    const bool is_found = e && now_ns < e->until_ns;
    if (is_found) {
        buf_bytes(value, e->value, e->len);
    }
    *generation = c->generation;
    pthread_mutex_unlock(&c->lock);
    return is_found;
}

static void add(struct auth_cache *c, const uint8_t *key, struct span value, uint64_t until_ns)
{
    struct entry *e = map_get_bytes(&c->by_key, span_of(key, SECRET_DIGEST_BYTES));
    if (e) {
        drop(c, e);
    }
    while (c->status.bytes + bytes_of(value.len) > c->status.bytes_max) {
        drop(c, oldest(c));
        c->status.evictions++;
    }
    e = mem_alloc(sizeof(*e) + value.len);
    *e = (struct entry){.until_ns = until_ns, .len = value.len};
    memcpy(e->key, key, sizeof(e->key));
    memcpy(e->value, value.ptr, value.len);
    map_put_bytes(&c->by_key, span_of(e->key, sizeof(e->key)), e);
    list_add_tail(&c->by_age, &e->link);
    c->status.entries++;
    c->status.bytes += bytes_of(value.len);
}

void auth_cache_put(struct auth_cache *c, const uint8_t key[SECRET_DIGEST_BYTES], struct span value,
                    uint64_t generation, uint64_t until_ns)
{
    pthread_mutex_lock(&c->lock);
    if (generation == c->generation && bytes_of(value.len) <= c->status.bytes_max) {
        add(c, key, value, until_ns);
    }
    pthread_mutex_unlock(&c->lock);
}

void auth_cache_clear(struct auth_cache *c)
{
    struct list gone;
    list_init(&gone);
    pthread_mutex_lock(&c->lock);
    list_splice(&gone, &c->by_age);
    map_deinit(&c->by_key);
    map_init_borrowed(&c->by_key);
    c->status.entries = c->status.bytes = 0;
    c->generation++;
    pthread_mutex_unlock(&c->lock);
    list_each(item, &gone)
    {
        free(list_entry(item, struct entry, link));
    }
}

struct auth_cache_status auth_cache_status(struct auth_cache *c, uint64_t now_ns)
{
    pthread_mutex_lock(&c->lock);
    drop_expired(c, now_ns);
    const struct auth_cache_status status = c->status;
    pthread_mutex_unlock(&c->lock);
    return status;
}
