// SPDX-License-Identifier: Apache-2.0
// One page of a listing that is too long to collect whole. The next page starts after its last name.
#pragma once
#include "node/mgmt/operation.h"

enum { PAGE_BYTES_MAX = 512 << 10 };  // A page ends with the row that passes this.

struct page {
    struct mgmt_request *request;
    uint64_t limit;  // The most rows.
    json_t *rows;    // The first value of each is its name.
    uint64_t bytes;  // Of the clients' text in them.
    bool has_more;
};

// Reads --limit. Returns false after answering the request.
MUST_USE bool page_init(struct page *p, struct mgmt_request *r);
// Takes the row. If the page is full, it drops the row and sets `has_more`.
void page_add(struct page *p, json_t *row, size_t text_bytes);
// Takes the columns. `total` counts all of the vhost's objects, whatever the request has chosen.
void page_answer(struct page *p, json_t *columns, uint64_t total);

static inline struct span request_vhost_name(struct mgmt_request *r)
{
    return span_str(request_option(r, "vhost", "/"));
}

// A time of 0 has no value.
json_t *page_time(struct mgmt_request *r, int64_t ms);
// Answers a request that has cleared so many things, and then has ended with `rc`.
void answer_cleared(struct mgmt_request *r, uint64_t count, const char *noun, enum rc rc);
