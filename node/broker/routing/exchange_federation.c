// SPDX-License-Identifier: Apache-2.0
// The exchange type x-federation-upstream, which a downstream broker declares here: a fanout that drops the
// messages that have crossed enough links, or have been at that downstream already.
#include "node/broker/routing/exchange_federation.h"
#include "node/broker/routing/exchange_type.h"

static bool has_string(struct span table, const char *key, struct span wanted)
{
    struct span value;
    return table_find_string(table, key, &value) && span_equal(value, wanted);
}

bool federation_has_visited(struct span array, struct span cluster_name, struct span vhost)
{
    struct table_value entry;
    for (struct table_reader r = array_reader_of(array);
         cluster_name.len > 0 && table_next(&r, NULL, &entry);) {
        if (entry.type == TABLE_TABLE && has_string(entry.bytes, "cluster-name", cluster_name) &&
            has_string(entry.bytes, "vhost", vhost)) {
            return true;
        }
    }
    return false;
}

bool federation_may_forward(struct span headers, int64_t max_hops, struct span cluster_name,
                            struct span vhost)
{
    struct table_value links, entry;
    if (!table_find(headers, FEDERATION_RECEIVED_FROM, &links) || links.type != TABLE_ARRAY) {
        return true;
    }
    int64_t hops = 0;
    for (struct table_reader r = array_reader_of(links.bytes);
         hops < max_hops && table_next(&r, NULL, &entry);) {
        hops++;
    }
    return hops < max_hops && !federation_has_visited(links.bytes, cluster_name, vhost);
}

static bool find_max_hops(struct span arguments, int64_t *out)
{
    struct table_value value;
    return table_find(arguments, FEDERATION_MAX_HOPS, &value) && table_value_integer(&value, out);
}

static bool check_arguments(struct span arguments, struct buf *why)
{
    struct table_value value;
    int64_t max_hops;
    if (!find_max_hops(arguments, &max_hops)) {
        buf_printf(why, "Argument " FEDERATION_MAX_HOPS " %s",
                   table_find(arguments, FEDERATION_MAX_HOPS, &value) ? "must be of type long" : "missing");
        return false;
    }
    return true;
}

static struct span string_or_empty(struct span table, const char *key)
{
    struct span value;
    return table_find_string(table, key, &value) ? value : span_str("");
}

static void match(struct exchange *x, struct routing *r)
{
    const struct span arguments = x->pub.arguments;
    int64_t max_hops;
    r->is_cacheable = false;
    if (find_max_hops(arguments, &max_hops) &&
        federation_may_forward(r->headers, max_hops, string_or_empty(arguments, FEDERATION_DOWNSTREAM_NAME),
                               string_or_empty(arguments, FEDERATION_DOWNSTREAM_VHOST))) {
        exchange_kind(EXCHANGE_FANOUT)->match(x, r);
    }
}

const struct exchange_kind federation_upstream_exchange = {
    .name = "x-federation-upstream", .check_arguments = check_arguments, .match = match};
