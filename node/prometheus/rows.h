// SPDX-License-Identifier: Apache-2.0
// The numbers of one kind of object: a row for each object, or only the totals of each column.
//
// Thread: belongs to one thread at a time.
#pragma once
#include "node/base/buf.h"
#include "node/base/map.h"

enum { ROWS_WIDTH_MAX = 64 };
#define ROWS_UNKNOWN UINT64_MAX  // A value that is not known, and is not printed.

struct rows {
    uint32_t width;
    bool is_wanted;        // Otherwise nothing needs to be added.
    bool is_total;         // There is a single row without labels, into which all others are merged.
    bool keeps_max;        // Merging takes the larger value instead of the sum.
    struct buf labels;     // The text of all rows' labels, one after another.
    struct buf cells;      // uint64_t. For each row, where its labels end and then its values.
    struct map by_labels;  // For rows_merge: the row's position plus one.
};

void rows_init(struct rows *t, uint32_t width, bool is_total);
void rows_deinit(struct rows *t);

// Adds a label to the row that is added next.
void rows_label(struct rows *t, const char *name, struct span value);
// Adds a row of `width` values, whose labels no other row has.
void rows_add(struct rows *t, const uint64_t *values);
// The same, but the row is merged into an earlier one of this function that has the same labels.
void rows_merge(struct rows *t, const uint64_t *values);

size_t rows_count(const struct rows *t);
// Returns a row's values, and its labels as `a="1",b="2"`. Both are valid until the table changes.
uint64_t *rows_at(const struct rows *t, size_t row, struct span *labels);
