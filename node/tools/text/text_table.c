// SPDX-License-Identifier: Apache-2.0
#include "node/tools/text/text_table.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/tools/text/text_width.h"
#include <stdlib.h>

// What a line has before its first column, between two columns, and after its last.
struct edges {
    const char *left, *between, *right;
};

struct frame {
    struct edges row, top, middle, bottom;
    const char *rule;  // One column of a horizontal line. NULL if there are no such lines.
};

static const struct frame frames[] = {
    [TEXT_FRAME_NONE] = {.row = {"", "  ", ""}},
    [TEXT_FRAME_ASCII] =
        {{"| ", " | ", " |"}, {"+-", "-+-", "-+"}, {"+-", "-+-", "-+"}, {"+-", "-+-", "-+"}, "-"},
    [TEXT_FRAME_LINES] =
        {{"│ ", " │ ", " │"}, {"┌─", "─┬─", "─┐"}, {"├─", "─┼─", "─┤"}, {"└─", "─┴─", "─┘"}, "─"},
};

void text_table_add(struct text_table *t, struct span cell)
{
    buf_span_bytes(&t->text, cell);
    buf_bytes(&t->ends, &t->text.len, sizeof(t->text.len));
}

static struct span cell_at(const struct text_table *t, size_t row, size_t column)
{
    const size_t *ends = (const size_t *)t->ends.ptr, at = row * t->columns_count + column;
    const size_t start = at > 0 ? ends[at - 1] : 0;
    return ends[at] > start ? span_of(t->text.ptr + start, ends[at] - start) : span_str("");
}

static struct text_column column_at(const struct text_table *t, size_t column)
{
    return t->columns ? t->columns[column] : (struct text_column){0};
}

static uint32_t column_width(const struct text_table *t, size_t column, size_t rows)
{
    const struct text_column limits = column_at(t, column);
    uint32_t width = limits.width_min;
    for (size_t row = 0; row < rows; row++) {
        const uint32_t needed = text_width(cell_at(t, row, column));
        if (limits.width_max == 0 || needed <= limits.width_max) {
            width = max_u32(width, needed);
        }
    }
    return width;
}

static void put_repeated(struct buf *out, const char *text, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        buf_span_bytes(out, span_str(text));
    }
}

static void put_rule(struct buf *out, const struct text_table *t, const uint32_t *widths, struct edges edges)
{
    const char *rule = frames[t->frame].rule;
    if (!rule) {
        return;
    }
    for (size_t column = 0; column < t->columns_count; column++) {
        buf_span_bytes(out, span_str(column == 0 ? edges.left : edges.between));
        put_repeated(out, rule, widths[column]);
    }
    buf_printf(out, "%s\n", edges.right);
}

static void put_row(struct buf *out, const struct text_table *t, const uint32_t *widths, size_t row)
{
    const struct edges edges = frames[t->frame].row;
    size_t text_end = out->len;
    for (size_t column = 0; column < t->columns_count; column++) {
        const struct span cell = cell_at(t, row, column);
        const uint32_t spaces = widths[column] - min_u32(text_width(cell), widths[column]);
        const uint32_t before = column_at(t, column).is_right_aligned ? spaces : 0;
        buf_span_bytes(out, span_str(column == 0 ? edges.left : edges.between));
        put_repeated(out, " ", before);
        buf_span_bytes(out, cell);
        text_end = cell.len > 0 ? out->len : text_end;
        put_repeated(out, " ", spaces - before);
    }
    if (t->frame == TEXT_FRAME_NONE) {
        out->len = text_end;
    }
    buf_printf(out, "%s\n", edges.right);
}

void text_table_put(struct text_table *t, struct buf *out, bool has_titles)
{
    const size_t cells = t->ends.len / sizeof(size_t);
    if (cells == 0) {
        return;
    }
    assert(t->columns_count > 0);
    assert(cells % t->columns_count == 0);
    const size_t rows = cells / t->columns_count;

    text_choose_locale();
    uint32_t *widths = mem_zalloc(t->columns_count * sizeof(*widths));
    for (size_t column = 0; column < t->columns_count; column++) {
        widths[column] = column_width(t, column, rows);
    }
    put_rule(out, t, widths, frames[t->frame].top);
    if (has_titles) {
        put_row(out, t, widths, 0);
        put_rule(out, t, widths, frames[t->frame].middle);
    }
    for (size_t row = 1; row < rows; row++) {
        put_row(out, t, widths, row);
    }
    put_rule(out, t, widths, frames[t->frame].bottom);
    free(widths);
    buf_deinit(&t->text);
    buf_deinit(&t->ends);
}
