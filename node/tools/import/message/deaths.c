// SPDX-License-Identifier: Apache-2.0
// A death is {Queue, Reason} with {death, Exchange, Keys, Count, Times}. RabbitMQ keeps a list of such pairs,
// with the latest first. Without the feature flag message_containers_deaths_v2 it keeps {deaths, First, Last,
// Map}.
#include "node/base/mem.h"
#include "node/tools/import/message/forms.h"
#include "proto/amqp09/table.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

struct death {
    const struct term *key, *record;
    uint64_t rank;  // The highest comes first.
};

static bool put_death(const struct death *d, struct buf *to)
{
    const struct term *keys = term_at(d->record, 2), *times = term_at(d->record, 4);
    struct span queue, exchange, key;
    int64_t count;
    uint64_t first_ms, ttl_ms;
    if (!term_is_record(d->record, "death", 5) || !term_binary(term_at(d->key, 0), &queue) ||
        !term_is(term_at(d->key, 1), TERM_ATOM) || !term_binary(term_at(d->record, 1), &exchange) ||
        !term_i64(term_at(d->record, 3), &count) || !term_u64(term_get(times, "first_time"), &first_ms)) {
        return false;
    }
    buf_u8(to, TABLE_TABLE);
    const size_t entry = table_begin(to);
    if (term_u64(term_get(times, "ttl"), &ttl_ms)) {
        char text[24];
        snprintf(text, sizeof(text), "%" PRIu64, ttl_ms);
        table_put_text(to, "original-expiration", text);
    }
    table_put_i64(to, "count", count);
    table_put_string(to, "reason", term_bytes(term_at(d->key, 1)));
    table_put_string(to, "queue", queue);
    table_put_timestamp(to, "time", first_ms / 1000);
    table_put_string(to, "exchange", exchange);
    const size_t array = table_begin_array(to, "routing-keys");
    for (uint32_t i = 0; i < term_count(keys); i++) {
        if (!term_binary(term_at(keys, i), &key)) {
            return false;
        }
        array_put_string(to, key);
    }
    table_end(to, array);
    table_end(to, entry);
    return true;
}

static int compare_deaths(const void *left, const void *right)
{
    const struct death *a = left, *b = right;
    if (a->rank != b->rank) {
        return a->rank > b->rank ? -1 : 1;
    }
    return (a->key < b->key) - (a->key > b->key);  // Both lie in the map's items.
}

bool deaths_put_header(const struct term *deaths, struct buf *to)
{
    const struct term *map = term_is_record(deaths, "deaths", 4) ? term_at(deaths, 3) : NULL;
    const uint32_t count = map ? term_count(map) / 2 : term_count(deaths);
    struct death *all = mem_alloc((count + 1) * sizeof(*all));
    bool is_valid = term_is(map, TERM_MAP) || term_is(deaths, TERM_LIST);
    for (uint32_t i = 0; i < count; i++) {
        if (map) {
            all[i] = (struct death){.key = term_at(map, 2 * i), .record = term_at(map, 2 * i + 1)};
            is_valid &= term_u64(term_get(term_at(all[i].record, 4), "last_time"), &all[i].rank);
        } else {
            all[i] =
                (struct death){term_at(term_at(deaths, i), 0), term_at(term_at(deaths, i), 1), count - i};
        }
    }
    qsort(all, count, sizeof(*all), compare_deaths);
    const size_t array = table_begin_array(to, "x-death");
    for (uint32_t i = 0; i < count && is_valid; i++) {
        is_valid = put_death(&all[i], to);
    }
    table_end(to, array);
    free(all);
    return is_valid;
}
