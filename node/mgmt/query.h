// SPDX-License-Identifier: Apache-2.0
// The "query" of a listing request: a filter on the name, an order and a page.
#pragma once
#include "node/mgmt/operation.h"

struct mgmt_query {
    const char *name;        // Borrowed from the request; NULL means no filter.
    bool is_exact;           // The name must be equal, not merely match.
    bool is_wide;            // A pattern may also match in the listing's `wide_fields`.
    struct span exact_name;  // The whole of `name`, which may contain a NUL.
    struct mgmt_pattern *pattern;
    const char *sort;        // A column, or NULL for the listing's own order. Borrowed.
    const char *sort_field;  // The rest of a dotted sort, which names a field inside that column; or NULL.
    char sort_column[64];
    bool is_reversed;
    size_t page, page_size;  // Pages count from 1; 0 means all rows.
    size_t total, filtered;  // Rows before and after the filter.
};

// Reads the request's query. Returns false if it is not valid, and has then answered the request.
MUST_USE bool mgmt_query_init(struct mgmt_query *q, struct mgmt_request *r);
void mgmt_query_deinit(struct mgmt_query *q);
// The part of a row's value in the sort column that decides its order. Borrowed; may be NULL.
json_t *mgmt_query_key(const struct mgmt_query *q, json_t *value);
// Counts a row, and says whether its name passes the filter. A pattern may match the alias instead.
bool mgmt_query_admits(struct mgmt_query *q, struct span name, struct span alias);
// Gives the range of the filtered rows that is on the page. Returns false if there is no such page or the
// filter failed, and has then answered the request.
MUST_USE bool mgmt_query_range(struct mgmt_query *q, struct mgmt_request *r, size_t *first, size_t *end);
// Makes the answer of a listing. Takes `columns` and `rows`.
json_t *mgmt_query_answer(const struct mgmt_query *q, json_t *columns, json_t *rows);
