// SPDX-License-Identifier: Apache-2.0
#include "node/broker/routing/headers_index.h"
#include "node/base/mem.h"
#include <stdlib.h>

enum { EVERY_MESSAGE = 0 };  // A key. A hash that equals it only makes its bindings candidates more often.

struct bucket {
    uint64_t key;  // First, for the map.
    struct list places;
    uint64_t visited_in;  // As in struct filed.
    uint32_t count;
};

struct place {
    struct list link;
    struct bucket *bucket;
    struct filed *entry;
};

struct filed {
    struct binding *binding;
    uint64_t visited_in;  // The number of the route that last had it as a candidate.
    uint32_t count;
    struct place places[];
};

struct headers_index {
    struct map buckets;  // By key.
    struct map entries;  // By the binding's address.
};

// Values of the rarer types are told apart only when a candidate is tried.
static uint64_t hash_value(const struct table_value *v)
{
    int64_t number;
    if (table_value_integer(v, &number)) {
        return (uint64_t)number;
    }
    switch (v->type) {
    case TABLE_STRING:
    case TABLE_BINARY:
        return hash_bytes(v->bytes);
    case TABLE_BOOL:
        return v->b;
    case TABLE_VOID:
        return UINT64_MAX / 3;
    default:
        return UINT64_MAX / 5;
    }
}

uint64_t headers_index_key(struct span name, const struct table_value *value)
{
    return hash_bytes(name) ^ hash_u64(hash_value(value));
}

static struct bucket *find_bucket(const struct exchange *x, uint64_t key)
{
    const struct headers_index *index = x->index;
    return index ? map_get(&index->buckets, key) : NULL;
}

uint32_t headers_index_count(const struct exchange *x, uint64_t key)
{
    const struct bucket *bucket = find_bucket(x, key);
    return bucket ? bucket->count : 0;
}

static void add_place(struct headers_index *index, struct filed *e, uint64_t key)
{
    struct bucket *bucket = map_get(&index->buckets, key);
    if (!bucket) {
        bucket = mem_alloc(sizeof(*bucket));
        *bucket = (struct bucket){.key = key};
        list_init(&bucket->places);
        map_put(&index->buckets, key, bucket);
    }
    struct place *place = &e->places[e->count++];
    *place = (struct place){.bucket = bucket, .entry = e};
    list_init(&place->link);
    list_add_tail(&bucket->places, &place->link);
    bucket->count++;
}

void headers_index_add(struct exchange *x, struct binding *b, const uint64_t *keys, uint32_t count)
{
    assert(count <= HEADERS_INDEX_KEYS_MAX);
    struct headers_index *index = x->index;
    if (!index) {
        index = x->index = mem_alloc(sizeof(*index));
        map_init_keyed(&index->buckets);
        map_init_u64(&index->entries);
    }
    struct filed *e = mem_alloc(sizeof(*e) + (count > 0 ? count : 1) * sizeof(e->places[0]));
    *e = (struct filed){.binding = b};
    map_put(&index->entries, (uintptr_t)b, e);
    if (count == 0) {
        add_place(index, e, EVERY_MESSAGE);
    }
    for (uint32_t i = 0; i < count; i++) {
        add_place(index, e, keys[i]);
    }
}

void headers_index_remove(struct exchange *x, struct binding *b)
{
    struct headers_index *index = x->index;
    struct filed *e = map_remove(&index->entries, (uintptr_t)b);
    for (struct place *place = e->places; place < e->places + e->count; place++) {
        list_remove(&place->link);
        if (--place->bucket->count == 0) {
            map_remove(&index->buckets, place->bucket->key);
            free(place->bucket);
        }
    }
    free(e);
    if (map_count(&index->entries) == 0) {
        assert(map_count(&index->buckets) == 0);
        map_deinit(&index->buckets);
        map_deinit(&index->entries);
        free(index);
        x->index = NULL;
    }
}

// A message that repeats a header must not have a bucket walked again.
static void visit_bucket(struct exchange *x, struct routing *r, uint64_t key,
                         void (*each)(struct routing *r, const struct binding *b))
{
    struct bucket *bucket = find_bucket(x, key);
    const uint64_t route = r->broker->route_number;
    if (!bucket || bucket->visited_in == route) {
        return;
    }
    bucket->visited_in = route;
    list_each(item, &bucket->places)
    {
        struct filed *e = list_entry(item, struct place, link)->entry;
        if (e->visited_in != route) {
            e->visited_in = route;
            each(r, e->binding);
        }
    }
}

void headers_index_visit(struct exchange *x, struct routing *r,
                         void (*each)(struct routing *r, const struct binding *b))
{
    visit_bucket(x, r, EVERY_MESSAGE, each);
    struct table_reader headers = table_reader_of(r->headers);
    struct span name;
    for (struct table_value value; table_next(&headers, &name, &value);) {
        visit_bucket(x, r, headers_index_key(name, &value), each);
        visit_bucket(x, r, headers_index_key(name, &(struct table_value){.type = TABLE_VOID}), each);
    }
}
