// SPDX-License-Identifier: Apache-2.0
// list_queues, for any number of queues. The statistics that the columns need are collected first. Then one
// pass filters the queues and sorts them by a single value each. Full rows are made only for the page, and
// all of this runs in slices or on the management thread.
#include "node/base/mem.h"
#include "node/broker/queues.h"
#include "node/broker/vhosts.h"
#include "node/mgmt/listed_name.h"
#include "node/mgmt/listing.h"
#include "node/mgmt/parse.h"
#include "node/mgmt/query.h"
#include "node/mgmt/queues/queue_columns.h"
#include <stdlib.h>

enum { SORTED_HERE_MAX = 1000 };  // More queues are sorted on the management thread.

// A queue that passed the filters. It is looked up again by name, since it may be deleted between turns.
struct item {
    json_t *key;     // What is sorted by; NULL if that is the name.
    size_t name_at;  // In `names`, behind the vhost's name.
    uint8_t vhost_len, name_len;
};

struct queue_list {
    struct mgmt_request *request;
    struct mgmt_query query;
    json_t *column_names, *rows;
    const struct queue_column **columns, *sort;
    bool only_online, only_offline, only_local;
    struct queue_stats_table *stats;  // NULL if no column needs it.
    struct span vhost;                // The one being walked.
    struct buf names, items;
    size_t next, end;  // The part of the page that has no rows yet.
};

static size_t items_count(const struct queue_list *l)
{
    return l->items.len / sizeof(struct item);
}

static struct span vhost_of(const struct queue_list *l, const struct item *item)
{
    return span_of(l->names.ptr + item->name_at - item->vhost_len, item->vhost_len);
}

static struct span name_of(const struct queue_list *l, const struct item *item)
{
    return span_of(l->names.ptr + item->name_at, item->name_len);
}

static void free_keys(struct queue_list *l)
{
    struct item *items = (struct item *)l->items.ptr;
    for (size_t i = 0; l->sort && i < items_count(l); i++) {
        json_decref(items[i].key);
        items[i].key = NULL;
    }
}

static void list_free(struct queue_list *l)
{
    free_keys(l);
    if (l->stats) {
        queue_stats_destroy(l->stats);
    }
    mgmt_query_deinit(&l->query);
    json_decref(l->column_names);
    json_decref(l->rows);
    buf_deinit(&l->names);
    buf_deinit(&l->items);
    free(l->columns);
    free(l);
}

static void row_init(struct queue_row *row, const struct queue_list *l, struct span vhost,
                     const struct broker_queue *q)
{
    *row = (struct queue_row){.request = l->request, .vhost = vhost, .queue = q};
    if (l->stats) {
        queue_stats_get(l->stats, q->target->group, &row->stats);
    }
}

// ---- Rows ----

static void add_row(struct queue_list *l, const struct item *item)
{
    struct broker_vhost *v = broker_vhost_find(l->request->mgmt->broker, vhost_of(l, item));
    const struct broker_queue *q = v ? broker_queue_find(v, name_of(l, item)) : NULL;
    if (!q) {
        return;
    }
    struct queue_row row;
    row_init(&row, l, vhost_of(l, item), q);
    json_t *values = json_array();
    for (size_t i = 0; i < json_array_size(l->column_names); i++) {
        json_array_append_new(values, queue_column_value(l->columns[i], &row));
    }
    json_array_append_new(l->rows, values);
}

static bool add_next_row(void *ctx)
{
    struct queue_list *l = ctx;
    if (l->next == l->end || !l->request->done) {
        return false;
    }
    const struct item *items = (const struct item *)l->items.ptr;
    add_row(l, &items[l->query.is_reversed ? items_count(l) - 1 - l->next : l->next]);
    l->next++;
    return true;
}

static void answer_rows(void *ctx)
{
    struct queue_list *l = ctx;
    json_t *columns = l->column_names, *rows = l->rows;
    l->column_names = l->rows = NULL;
    json_t *answer = mgmt_query_answer(&l->query, columns, rows);
    // Every queue has its row even so, but the flows of those nodes' clients are not counted.
    if (l->stats && json_array_size(queue_stats_missing_nodes(l->stats)) > 0) {
        json_object_set_new(answer, "missing_nodes", json_deep_copy(queue_stats_missing_nodes(l->stats)));
    }
    mgmt_answer(l->request, answer);
    list_free(l);
}

// ---- Choosing and sorting ----

static void consider_queue(void *ctx, const struct broker_queue *q)
{
    struct queue_list *l = ctx;
    struct queue_row row;
    if (l->sort || l->only_online || l->only_offline || l->only_local) {
        row_init(&row, l, l->vhost, q);
        const uint32_t leader = row.stats.leader_node;
        if ((l->only_online && leader == 0) || (l->only_offline && leader != 0) ||
            (l->only_local && leader != l->request->mgmt->config.node_id)) {
            return;
        }
    }
    if (mgmt_query_admits(&l->query, l->query.is_exact ? l->query.exact_name : q->name)) {
        buf_span_bytes(&l->names, l->vhost);
        json_t *value = l->sort ? queue_column_value(l->sort, &row) : NULL;
        json_t *key = json_incref(mgmt_query_key(&l->query, value));
        json_decref(value);
        const struct item item = {key, l->names.len, (uint8_t)l->vhost.len, (uint8_t)q->name.len};
        buf_span_bytes(&l->names, q->name);
        buf_bytes(&l->items, &item, sizeof(item));
    }
}

static bool consider_vhost(void *ctx, struct broker_vhost *v, struct span name)
{
    struct queue_list *l = ctx;
    if (!request_covers_vhost(l->request, v, name)) {
        return false;
    }
    l->vhost = name;
    const struct broker_queue *q = l->query.is_exact ? listed_queue(v, l->query.exact_name) : NULL;
    if (q) {
        consider_queue(l, q);
    }
    return !l->query.is_exact;
}

static int compare_items(const void *a, const void *b, void *ctx)
{
    const struct item *x = a, *y = b;
    int order = x->key || y->key ? json_compare(x->key, y->key) : 0;
    order = order != 0 ? order : span_compare(name_of(ctx, x), name_of(ctx, y));
    return order != 0 ? order : span_compare(vhost_of(ctx, x), vhost_of(ctx, y));
}

static void sort_items(void *ctx)
{
    struct queue_list *l = ctx;
    if ((l->query.sort || l->query.page > 0) && items_count(l) > 1) {
        qsort_r(l->items.ptr, items_count(l), sizeof(struct item), compare_items, l);
    }
    free_keys(l);
}

static void add_rows(void *ctx)
{
    slice_start("list_queues", add_next_row, answer_rows, ctx);
}

static void on_considered(void *ctx)
{
    struct queue_list *l = ctx;
    if (!mgmt_query_range(&l->query, l->request, &l->next, &l->end)) {
        list_free(l);
    } else if (items_count(l) > SORTED_HERE_MAX) {
        mgmt_offload(l->request->mgmt, "list_queues", sort_items, add_rows, l);
    } else {
        sort_items(l);
        add_rows(l);
    }
}

static void choose_page(void *ctx, struct queue_stats_table *stats)
{
    struct queue_list *l = ctx;
    l->stats = stats;
    const struct broker_visitor visitor = {.vhost = consider_vhost, .queue = consider_queue};
    mgmt_walk(l->request->mgmt, "list_queues", &visitor, on_considered, l);
}

// The group of the one queue that the request is about, or 0.
static uint64_t only_group(const struct queue_list *l)
{
    struct mgmt_request *r = l->request;
    if (!l->query.is_exact || request_flag(r, "global")) {
        return 0;
    }
    struct broker_vhost *v = broker_vhost_find(r->mgmt->broker, span_str(request_option(r, "vhost", "/")));
    const struct broker_queue *q = listed_queue(v, l->query.exact_name);
    return q ? q->target->group : UINT64_MAX;
}

static void list_queues(struct mgmt_request *r)
{
    struct queue_list *l = mem_alloc(sizeof(*l));
    *l = (struct queue_list){.request = r,
                             .only_online = request_flag(r, "online"),
                             .only_offline = request_flag(r, "offline"),
                             .only_local = request_flag(r, "local")};
    if (!mgmt_query_init(&l->query, r)) {
        list_free(l);
        return;
    }
    if (l->only_online && l->only_offline) {
        l->only_online = l->only_offline = false;  // Both kinds are wanted.
    }
    l->column_names = mgmt_parse_columns(r->op, r->request);
    l->rows = json_array();
    l->columns = mem_alloc(json_array_size(l->column_names) * sizeof(*l->columns));
    l->sort = l->query.sort && strcmp(l->query.sort, "name") != 0 ? queue_column_find(l->query.sort) : NULL;
    struct queue_stats_wanted wanted = {
        .mask = l->sort ? queue_column_stats(l->sort) : 0, .group = only_group(l), .is_local = l->only_local};
    for (size_t i = 0; i < json_array_size(l->column_names); i++) {
        l->columns[i] = queue_column_find(json_string_value(json_array_get(l->column_names, i)));
        wanted.mask |= queue_column_stats(l->columns[i]);
    }
    if (wanted.mask != 0 || l->only_online || l->only_offline || l->only_local) {
        queue_stats_collect(r, &wanted, choose_page, l);
    } else {
        choose_page(l, NULL);
    }
}

static const struct mgmt_listing queues = {.columns = queue_column_names, .defaults = "name messages"};

static const struct mgmt_op ops[] = {
    {.name = "list_queues",
     .run = list_queues,
     .listing = &queues,
     .usage = "[COLUMN...] [--online] [--offline] [--local] [--global]",
     .help =
         "Lists the queues and streams of a vhost. A queue whose leader does not answer has the state down "
         "and no counts. --offline lists only those, --online the others, --local the queues led by this "
         "node, and --global the queues of all vhosts.",
     .banner = "Listing queues for vhost {vhost} ...",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_IN_VHOST},
};
MGMT_SUBJECT(mgmt_queue_list_ops, "Queues", ops);
