// SPDX-License-Identifier: Apache-2.0
// A table whose columns line up in a terminal. Its first row has the titles.
#pragma once
#include "node/base/buf.h"

enum text_frame { TEXT_FRAME_NONE, TEXT_FRAME_ASCII, TEXT_FRAME_LINES };

struct text_column {
    bool is_right_aligned;
    uint32_t width_min;
    uint32_t width_max;  // A wider cell shifts the rest of its own row instead of the column. 0: no limit.
};

// Set the first three fields, and leave the others zero.
struct text_table {
    size_t columns_count;
    const struct text_column *columns;  // Borrowed. NULL: all are aligned left, and have no limits.
    enum text_frame frame;
    struct buf text;  // All cells, one after the other.
    struct buf ends;  // For each cell, where it ends in `text`, as a size_t.
};

// Copies the next cell, which must be escaped already (node/base/escape.h). Rows fill from left to right.
void text_table_add(struct text_table *t, struct span cell);
// Appends the table, whose rows must be complete, and frees the cells. The titles count for the widths even
// if they are left out. It calls text_choose_locale.
void text_table_put(struct text_table *t, struct buf *out, bool has_titles);
