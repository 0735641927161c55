// SPDX-License-Identifier: Apache-2.0
// Starts a bound from a quorum queue's saved state (quorum_bound.h). The fields that are read have kept their
// places from machine version 2, of RabbitMQ 3.10, to version 8, of 4.3. Version 1 has others.
#include "node/tools/import/schema/quorum_bound.h"

enum { MACHINE_VERSION_MAX = 8 };
enum {
    SETTINGS_AT = 1,
    TOTAL_AT = 3,
    CONSUMERS_AT = 9,
    DEAD_AT = 11,
    READY_BYTES_AT,
    HELD_BYTES_AT,
    WAITING_AT,
    DELAYED_AT = 17,
    STATE_FIELDS
};
enum { V1_ENQUEUERS_AT = 6, V1_PREFIX_AT = 11, V1_STATE_FIELDS = 20 };
enum { HANDLER_AT = 4, STRATEGY_AT = 9, RETRY_AT = 14 };  // In the settings.

static bool add_count(struct quorum_bound *b, const struct term *number)
{
    uint64_t count = 0;
    if (!term_u64(number, &count) || count > UINT32_MAX) {
        return false;
    }
    b->count += count;
    return true;
}

// `held` is a map by id.
static bool read_ids(struct open_ids *ids, const struct term *held, const struct term *next)
{
    if (!term_is(held, TERM_MAP) || !term_u64(next, &ids->first)) {
        return false;
    }
    const struct term *pair;
    for (uint32_t pos = 0; (pair = term_next_pair(held, &pos));) {
        uint64_t id;
        if (!term_u64(&pair[0], &id) || id >= ids->first) {
            return false;
        }
        map_put(&ids->exceptions, id, ids);
    }
    return true;
}

// {consumer, {consumer_cfg, _, Pid, Tag, ...}, _, NextId, Held, ...}
static bool read_consumer(struct quorum_bound *b, const struct term *key, const struct term *consumer)
{
    const struct term *settings = term_at(consumer, 1);
    if (!term_is_atom(term_at(settings, 0), "consumer_cfg") || !term_at(settings, 3)) {
        return false;
    }
    const struct term parts[] = {settings->items[3], settings->items[2]}, id = term_of(TERM_TUPLE, 2, parts);
    struct open_ids *ids = quorum_bound_add_consumer(b, &id, key);
    return !ids || read_ids(ids, term_at(consumer, 4), term_at(consumer, 3));
}

// {consumer, _, Held, NextId, ...}
static bool read_consumer_v1(struct quorum_bound *b, const struct term *key, const struct term *consumer)
{
    if (!term_is_tuple(key, 2)) {
        return false;
    }
    b->count += term_count(term_at(consumer, 2)) / 2;
    struct open_ids *ids = quorum_bound_add_consumer(b, key, key);
    return !ids || read_ids(ids, term_at(consumer, 2), term_at(consumer, 3));
}

static bool read_consumers(struct quorum_bound *b, const struct term *consumers, bool is_v1)
{
    const struct term *pair;
    for (uint32_t pos = 0; (pair = term_next_pair(consumers, &pos));) {
        if (!(is_v1 ? read_consumer_v1(b, &pair[0], &pair[1]) : read_consumer(b, &pair[0], &pair[1]))) {
            return false;
        }
    }
    return term_is(consumers, TERM_MAP) || term_is(consumers, TERM_LIST);
}

// {_, Worker, {Length, ...}, ...}, where a worker is {dlx_consumer, _, _, Held, NextId}. The total omits
// these.
static bool read_dead_letters(struct quorum_bound *b, const struct term *dead)
{
    const struct term *worker = term_at(dead, 1);
    if (!add_count(b, term_at(term_at(dead, 2), 0))) {
        return false;
    }
    b->has_worker = !term_is_atom(worker, "undefined");
    b->count += term_count(term_at(worker, 3)) / 2;
    return !b->has_worker || read_ids(&b->worker, term_at(worker, 3), term_at(worker, 4));
}

// The ready messages are {Returned, _, Others, _}. An enqueuer has a list of those that came out of order.
static bool read_counts_v1(struct quorum_bound *b, const struct term *state)
{
    const struct term *ready = term_at(state, V1_PREFIX_AT), *pair;
    for (uint32_t pos = 0; (pair = term_next_pair(term_at(state, V1_ENQUEUERS_AT), &pos));) {
        b->count += term_count(term_at(&pair[1], 2));
        b->may_hide |= b->count > 0;
    }
    return term_count(state) == V1_STATE_FIELDS && add_count(b, term_at(ready, 0)) &&
           add_count(b, term_at(ready, 2));
}

static bool read_counts(struct quorum_bound *b, const struct term *state)
{
    return term_count(state) == STATE_FIELDS && add_count(b, term_at(state, TOTAL_AT)) &&
           read_dead_letters(b, term_at(state, DEAD_AT));
}

static bool is_zero(const struct term *t)
{
    return term_is(t, TERM_INTEGER) && t->integer == 0;
}

static bool read_state(struct quorum_bound *b, bool is_v1, const struct term *state)
{
    const struct term *settings = term_at(state, SETTINGS_AT), *delayed = term_at(state, DELAYED_AT);
    b->keeps_dead_letters = term_is_atom(term_at(settings, HANDLER_AT), "at_least_once");
    b->refuses_gets = !term_is_atom(term_at(settings, STRATEGY_AT), "competing");
    b->may_hide = b->keeps_dead_letters || term_is(term_at(settings, RETRY_AT), TERM_TUPLE) ||
                  (term_is(delayed, TERM_TUPLE) && !is_zero(term_at(term_at(delayed, 1), 0)));
    if (!term_is_atom(term_at(state, 0), "rabbit_fifo") || !term_is_atom(term_at(settings, 0), "cfg") ||
        !(is_v1 ? read_counts_v1(b, state) : read_counts(b, state)) ||
        !read_consumers(b, term_at(state, CONSUMERS_AT), is_v1) ||
        !read_consumers(b, term_at(state, WAITING_AT), is_v1)) {
        return false;
    }
    return b->count > 0 ||
           (is_zero(term_at(state, READY_BYTES_AT)) && is_zero(term_at(state, HELD_BYTES_AT)));
}

void quorum_bound_restore(struct quorum_bound *b, uint64_t machine_version, const struct term *state)
{
    assert(b->count == 0);
    b->has_count = machine_version >= 1 && machine_version <= MACHINE_VERSION_MAX &&
                   read_state(b, machine_version == 1, state);
}
