// SPDX-License-Identifier: Apache-2.0
// What the verbs of shovels and of federation share.
#pragma once
#include "node/link/supervisor.h"
#include "node/mgmt/listing.h"

// The columns that every link has. The times are RFC 3339 text, and `timestamp` is when the condition began.
#define LINK_COLUMNS                                                                                         \
    "node vhost id timestamp epoch is_stalled last_error last_error_at last_progress_at moved"

// Adds what is particular to a verb to a row, or returns false to leave the row out.
typedef bool link_row_fn(struct mgmt_rows *out, const struct link_status *status, json_t *row);
// For the `worker_rows` of a listing. It adds a row for each link of the kind, or of all kinds if that is
// NULL, with LINK_COLUMNS and the fields of the kind's `describe`.
void link_rows_add(struct mgmt_rows *out, const struct link_kind *kind, link_row_fn *complete);

// Worker 0. Restarts the link with this key and answers. Returns false, without an answer, if it does not
// exist.
MUST_USE bool request_restart_link(struct mgmt_request *r, const char *key);
