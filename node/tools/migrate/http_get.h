// SPDX-License-Identifier: Apache-2.0
// Reads from the source's HTTP API with libcurl. It blocks, and follows no redirect.
#pragma once
#include "node/tools/migrate/address.h"

// Gives the JSON document at `path`, such as "/api/overview", in `out`. Returns an error answer or NULL.
json_t *http_get(const struct address *a, const char *path, json_t **out);
