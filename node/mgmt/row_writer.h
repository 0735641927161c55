// SPDX-License-Identifier: Apache-2.0
// A listing's row as the text of an object of the HTTP API. Making the object first would cost most of a
// large listing's time. Any thread.
#pragma once
#include "node/base/buf.h"
#include <jansson.h>

struct row_column {
    struct buf key;    // Quoted, and with its colon.
    bool is_nullable;  // Other columns are left out where they do not apply.
};

struct row_writer {
    struct row_column *columns;
    size_t count;
};

void row_writer_init(struct row_writer *w, const json_t *column_names);
void row_writer_deinit(struct row_writer *w);
// Whether the API's object has a field for this cell.
bool row_writer_shows(const struct row_writer *w, size_t column, const json_t *value);
// Appends the field, if there is one. `out` ends with the object's opening brace, or with its last field.
void row_writer_add(const struct row_writer *w, size_t column, const json_t *value, struct buf *out);
