// SPDX-License-Identifier: Apache-2.0
#include "node/protocol/mqtt/filters.h"
#include "node/base/reader.h"
#include "proto/mqtt/topic.h"

void mqtt_filters_init(struct mqtt_filters *f, uint64_t seed, uint64_t version)
{
    *f = (struct mqtt_filters){.seed = seed, .version = version};
    map_init_u64(&f->hashes);
}

void mqtt_filters_deinit(struct mqtt_filters *f)
{
    map_deinit(&f->hashes);
}

static uint64_t below(uint64_t hash, struct span level)
{
    return hash_u64(hash + hash_bytes(level));
}

static uint64_t end_of(uint64_t hash)
{
    return hash_u64(hash + 1);
}

static void set_count(struct mqtt_filters *f, uint64_t hash, uintptr_t count)
{
    if (count > 0) {
        map_put(&f->hashes, hash, (void *)count);  // NOLINT(performance-no-int-to-ptr)
    } else {
        map_remove(&f->hashes, hash);
    }
}

// ---- the original ----

static void put_change(struct buf *changes, uint64_t hash, bool is_added)
{
    buf_u64(changes, hash);
    buf_u8(changes, is_added);
}

static void count_hash(struct mqtt_filters *f, uint64_t hash, bool is_added, struct buf *changes)
{
    const uintptr_t before = (uintptr_t)map_get(&f->hashes, hash);
    assert(is_added || before > 0);
    const uintptr_t after = is_added ? before + 1 : before - 1;
    set_count(f, hash, after);
    if (before == 0 || after == 0) {
        put_change(changes, hash, is_added);
        f->version++;
    }
}

void mqtt_filters_count(struct mqtt_filters *f, struct span vhost, struct span filter, bool is_added,
                        struct buf *changes)
{
    uint64_t hash = below(f->seed, vhost);
    struct mqtt_levels levels = {.rest = filter};
    for (struct span level; mqtt_levels_next(&levels, &level);) {
        hash = below(hash, level);
        count_hash(f, hash, is_added, changes);
    }
    count_hash(f, end_of(hash), is_added, changes);
}

void mqtt_filters_put(const struct mqtt_filters *f, struct buf *changes)
{
    uint32_t pos = 0;
    for (uint64_t hash; map_next(&f->hashes, &pos, &hash, NULL);) {
        put_change(changes, hash, true);
    }
}

// ---- a copy ----

static void apply(struct mqtt_filters *f, struct span changes, uint64_t skipped)
{
    struct reader r = reader_of(changes);
    for (uint64_t i = 0; reader_left(&r) >= MQTT_FILTER_CHANGE_BYTES; i++) {
        const uint64_t hash = reader_u64(&r);
        const bool is_added = reader_u8(&r) != 0;
        if (i >= skipped) {
            set_count(f, hash, is_added);
        }
    }
}

void mqtt_filters_load(struct mqtt_filters *f, uint64_t seed, uint64_t version, struct span changes)
{
    mqtt_filters_deinit(f);
    mqtt_filters_init(f, seed, version);
    apply(f, changes, 0);
}

bool mqtt_filters_apply(struct mqtt_filters *f, uint64_t version, struct span changes)
{
    if (version <= f->version) {
        return true;
    }
    const uint64_t count = changes.len / MQTT_FILTER_CHANGE_BYTES, missing = version - f->version;
    if (missing > count) {
        return false;
    }
    apply(f, changes, count - missing);
    f->version = version;
    return true;
}

// ---- matching ----

static bool has(const struct mqtt_filters *f, uint64_t hash)
{
    return map_get(&f->hashes, hash) != NULL;
}

static bool match_below(const struct mqtt_filters *f, uint64_t hash, struct mqtt_levels levels,
                        bool takes_wildcards, uint64_t *steps)
{
    if (*steps == 0) {
        return true;
    }
    --*steps;
    struct span level;
    const bool has_level = mqtt_levels_next(&levels, &level);
    const uint64_t same = has_level ? below(hash, level) : end_of(hash);
    if (has(f, same) && (!has_level || match_below(f, same, levels, true, steps))) {
        return true;
    }
    if (!takes_wildcards) {
        return false;
    }
    const uint64_t any = below(hash, span_str("+"));
    return has(f, below(hash, span_str("#"))) ||
           (has_level && has(f, any) && match_below(f, any, levels, true, steps));
}

// No wildcard matches a first level that starts with "$" (MQTT 5.0 §4.7.2).
bool mqtt_filters_match(const struct mqtt_filters *f, struct span vhost, struct span topic, uint64_t *steps)
{
    return map_count(&f->hashes) > 0 &&
           match_below(f, below(f->seed, vhost), (struct mqtt_levels){.rest = topic},
                       !span_starts_with(topic, "$"), steps);
}
