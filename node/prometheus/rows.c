// SPDX-License-Identifier: Apache-2.0
#include "node/prometheus/rows.h"
#include "node/base/escape.h"

static uint64_t *cells_of(const struct rows *t, size_t row)
{
    return (uint64_t *)t->cells.ptr + row * (t->width + 1);
}

static struct span labels_between(const struct rows *t, size_t row, size_t end)
{
    const size_t start = row > 0 ? cells_of(t, row - 1)[0] : 0;
    return span_of(end > start ? t->labels.ptr + start : NULL, end - start);
}

static struct span next_labels(const struct rows *t)
{
    return labels_between(t, rows_count(t), t->labels.len);
}

static void append(struct rows *t, const uint64_t *values)
{
    buf_u64(&t->cells, t->labels.len);
    buf_bytes(&t->cells, values, t->width * sizeof(*values));
}

static void merge_into(struct rows *t, size_t row, const uint64_t *values)
{
    uint64_t *known = cells_of(t, row) + 1;
    for (uint32_t i = 0; i < t->width; i++) {
        known[i] = !t->keeps_max ? known[i] + values[i] : values[i] > known[i] ? values[i] : known[i];
    }
}

void rows_init(struct rows *t, uint32_t width, bool is_total)
{
    assert(width <= ROWS_WIDTH_MAX);
    *t = (struct rows){.width = width, .is_total = is_total};
    map_init_bytes(&t->by_labels);
    if (is_total) {
        append(t, (const uint64_t[ROWS_WIDTH_MAX]){0});
    }
}

void rows_deinit(struct rows *t)
{
    buf_deinit(&t->labels);
    buf_deinit(&t->cells);
    map_deinit(&t->by_labels);
}

void rows_label(struct rows *t, const char *name, struct span value)
{
    if (!t->is_wanted || t->is_total) {
        return;
    }
    if (next_labels(t).len > 0) {
        buf_u8(&t->labels, ',');
    }
    buf_span_bytes(&t->labels, span_str(name));
    buf_u8(&t->labels, '=');
    escape_label(&t->labels, value);
}

void rows_add(struct rows *t, const uint64_t *values)
{
    if (t->is_total) {
        merge_into(t, 0, values);
    } else if (t->is_wanted) {
        append(t, values);
    }
}

void rows_merge(struct rows *t, const uint64_t *values)
{
    if (!t->is_wanted || t->is_total) {
        rows_add(t, values);
        return;
    }
    const struct span labels = next_labels(t);
    const size_t known = (uintptr_t)map_get_bytes(&t->by_labels, labels);
    if (known > 0) {
        t->labels.len -= labels.len;
        merge_into(t, known - 1, values);
    } else {
        append(t, values);
        map_put_bytes(&t->by_labels, labels, (void *)rows_count(t));
    }
}

size_t rows_count(const struct rows *t)
{
    return t->cells.len / ((t->width + 1) * sizeof(uint64_t));
}

uint64_t *rows_at(const struct rows *t, size_t row, struct span *labels)
{
    assert(row < rows_count(t));
    *labels = labels_between(t, row, cells_of(t, row)[0]);
    return cells_of(t, row) + 1;
}
