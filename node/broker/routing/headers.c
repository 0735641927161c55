// SPDX-License-Identifier: Apache-2.0
// Headers exchanges (data-plane §2.2): binding arguments against the message's header table.
#include "node/broker/routing/headers_index.h"
#include <stdlib.h>

enum { SEARCHED_BYTES_MAX = 512 };  // A larger header table is sorted once, not searched for each binding.

enum { BYTES_PER_TRY = 32 };  // Looking up this much of a header table costs about as much as trying a binding.

enum match_kind { MATCH_ALL, MATCH_ANY, MATCH_ALL_X, MATCH_ANY_X };

static bool parse_kind(struct span arguments, enum match_kind *kind, struct table_value *bad)
{
    *kind = MATCH_ALL;
    if (!table_find(arguments, "x-match", bad)) {
        return true;
    }
    static const char *const names[] = {"all", "any", "all-with-x", "any-with-x"};
    if (bad->type != TABLE_STRING) {
        return false;
    }
    for (int i = 0; i < 4; i++) {
        if (span_equal(bad->bytes, span_str(names[i]))) {
            *kind = (enum match_kind)i;
            return true;
        }
    }
    return false;
}

static bool headers_check(struct span key, struct span arguments, const enum queue_type *queue, struct buf *why)
{
    (void)key;
    (void)queue;
    enum match_kind kind;
    struct table_value bad;
    if (parse_kind(arguments, &kind, &bad)) {
        return true;
    }
    if (bad.type == TABLE_STRING) {
        buf_printf(why,
                 "Invalid x-match field value <<\"%.*s\">>; expected all, any, all-with-x, or any-with-x",
                 (int)(bad.bytes.len < 100 ? bad.bytes.len : 100), (const char *)bad.bytes.ptr);
    } else {
        struct buf value = {0};
        table_value_print(&bad, &value);
        struct span shown = buf_span(&value);
        if (shown.len >= 2 && shown.ptr[0] == '\'') {
            shown = span_of(shown.ptr + 1, shown.len - 2);  // Numbers stand here without quotes.
        }
        buf_printf(why, "Invalid x-match field type %s (value %.*s); expected longstr",
                 table_type_name(bad.type), (int)(shown.len < 100 ? shown.len : 100),
                 (const char *)shown.ptr);
        buf_deinit(&value);
    }
    return false;
}

struct header {
    struct span key;
    struct table_value value;
};

// Equal keys stay in the order of the table, because the first one counts.
static int compare_headers(const void *a, const void *b)
{
    const struct header *x = a, *y = b;
    const int order = span_compare(x->key, y->key);
    return order != 0 ? order : (x->key.ptr > y->key.ptr) - (x->key.ptr < y->key.ptr);
}

static void sort_headers(struct span headers, struct buf *sorted)
{
    struct table_reader r = table_reader_of(headers);
    for (struct header h; table_next(&r, &h.key, &h.value);) {
        buf_bytes(sorted, &h, sizeof(h));
    }
    if (sorted->len > 0) {
        qsort(sorted->ptr, sorted->len / sizeof(struct header), sizeof(struct header), compare_headers);
    }
}

static bool find_header(const struct routing *r, struct span key, struct table_value *value)
{
    if (r->sorted_headers.len == 0) {
        return table_find_span(r->headers, key, value);
    }
    const struct header *all = (const struct header *)(const void *)r->sorted_headers.ptr;
    const size_t count = r->sorted_headers.len / sizeof(*all);
    size_t low = 0;
    for (size_t high = count; low < high;) {
        const size_t middle = (low + high) / 2;
        if (span_compare(all[middle].key, key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    if (low == count || !span_equal(all[low].key, key)) {
        return false;
    }
    *value = all[low].value;
    return true;
}

static bool is_compared(enum match_kind kind, struct span key)
{
    return kind == MATCH_ALL_X || kind == MATCH_ANY_X ? !span_equal(key, span_str("x-match"))
                                                      : !span_starts_with(key, "x-");
}

static bool headers_match(struct span arguments, const struct routing *message)
{
    enum match_kind kind;
    struct table_value value, header;
    if (!parse_kind(arguments, &kind, &value)) {
        return false;
    }
    bool is_any = kind == MATCH_ANY || kind == MATCH_ANY_X;
    struct table_reader r = table_reader_of(arguments);
    struct span key;
    while (table_next(&r, &key, &value)) {
        if (!is_compared(kind, key)) {
            continue;
        }
        bool is_there = find_header(message, key, &header);
        bool fits = is_there && (value.type == TABLE_VOID || table_value_matches(&value, &header));
        if (fits && is_any) {
            return true;
        }
        if (!fits && !is_any) {
            return false;
        }
    }
    return !is_any;
}

// A binding that needs all its arguments is filed under the one that the fewest others are.
static void headers_add(struct exchange *x, struct binding *b)
{
    enum match_kind kind;
    struct table_value value;
    uint64_t keys[HEADERS_INDEX_KEYS_MAX];
    uint32_t count = 0;
    const bool is_any = parse_kind(binding_arguments(b), &kind, &value) && (kind == MATCH_ANY || kind == MATCH_ANY_X);
    struct table_reader r = table_reader_of(binding_arguments(b));
    for (struct span name; table_next(&r, &name, &value);) {
        if (!is_compared(kind, name)) {
            continue;
        }
        if (count == HEADERS_INDEX_KEYS_MAX) {
            count = 0;
            break;
        }
        const uint64_t key = headers_index_key(name, &value);
        if (is_any || count == 0) {
            keys[count++] = key;
        } else if (headers_index_count(x, key) < headers_index_count(x, keys[0])) {
            keys[0] = key;
        }
    }
    headers_index_add(x, b, keys, count);
}

static void try_binding(struct routing *r, const struct binding *b)
{
    if (headers_match(binding_arguments(b), r)) {
        routing_follow(r, b);
    }
}

static void headers_route(struct exchange *x, struct routing *r)
{
    r->is_cacheable = false;
    if (r->headers.len > SEARCHED_BYTES_MAX && r->sorted_headers.len == 0) {
        sort_headers(r->headers, &r->sorted_headers);
    }
    if (map_count(&x->by_leaf) > r->headers.len / BYTES_PER_TRY) {
        headers_index_visit(x, r, try_binding);
        return;
    }
    list_each(item, &x->bindings) {
        try_binding(r, list_entry(item, struct binding, in_source));
    }
}

const struct exchange_kind headers_exchange = {
    .name = "headers", .check_binding = headers_check, .add = headers_add, .remove = headers_index_remove, .match = headers_route};
