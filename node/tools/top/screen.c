// SPDX-License-Identifier: Apache-2.0
#include "node/tools/top/screen.h"
#include "node/base/escape.h"
#include "node/base/minmax.h"
#include "node/tools/text/text_width.h"
#include <wchar.h>

static const char cut_mark[] = "..";
enum { CUT_MARK_WIDTH = sizeof(cut_mark) - 1 };

// ---- Characters ----

// Accents and vowel signs stay with their letter. Other characters without a width are invisible, turn the
// direction of the line, or change the width of their neighbour in some terminals.
static bool is_shown_as_it_is(uint32_t code, bool follows_another)
{
    const int width = wcwidth((wchar_t)code);
    const bool is_mark = (code < 0x1800 && code != 0x061C) || code == 0x3099 || code == 0x309A;
    return width > 0 || (width == 0 && is_mark && follows_another);
}

static void escape_for_screen(struct buf *out, struct span text)
{
    struct buf valid = {0};
    escape_text(&valid, text);
    for (struct span rest = buf_span(&valid); rest.len > 0;) {
        const struct span before = rest;
        const uint32_t code = text_take_character(&rest);
        if (is_shown_as_it_is(code, before.len < valid.len)) {
            buf_bytes(out, before.ptr, before.len - rest.len);
        } else {
            buf_printf(out, "\\u{%x}", code);
        }
    }
    buf_deinit(&valid);
}

// The longest start of an escaped text that fits into `width_max`.
static struct span start_of(struct span text, uint32_t width_max, uint32_t *width)
{
    struct span rest = text;
    *width = 0;
    while (rest.len > 0) {
        struct span next = rest;
        const uint32_t more = text_character_width(text_take_character(&next));
        if (more > width_max - *width) {
            break;
        }
        *width += more;
        rest = next;
    }
    return span_of(text.ptr, text.len - rest.len);
}

// The longest end of an escaped text that fits into `width_max`, and does not begin with an accent.
static struct span end_of(struct span text, uint32_t width_max)
{
    uint32_t width = text_width(text);
    while (text.len > 0) {
        struct span next = text;
        const uint32_t first = text_character_width(text_take_character(&next));
        if (width <= width_max && first > 0) {
            break;
        }
        width -= first;
        text = next;
    }
    return text;
}

uint32_t screen_width_of(struct span text)
{
    struct buf escaped = {0};
    escape_for_screen(&escaped, text);
    const uint32_t width = text_width(buf_span(&escaped));
    buf_deinit(&escaped);
    return width;
}

// ---- Writing ----

void screen_init(struct screen *s, uint32_t width)
{
    *s = (struct screen){.width = width};
}

void screen_deinit(struct screen *s)
{
    buf_deinit(&s->text);
    buf_deinit(&s->runs);
}

static void add_run(struct screen *s, enum screen_style style, struct span escaped)
{
    if (escaped.len > 0) {
        const struct screen_run run = {s->line, s->column, style, s->text.len, escaped.len};
        buf_bytes(&s->runs, &run, sizeof(run));
        buf_span_bytes(&s->text, escaped);
        s->column += text_width(escaped);
    }
    assert(s->column <= s->width);
}

static void add_spaces(struct screen *s, enum screen_style style, uint32_t count)
{
    struct buf spaces = {0};
    buf_printf(&spaces, "%*s", (int)count, "");
    add_run(s, style, buf_span(&spaces));
    buf_deinit(&spaces);
}

static void add_cut(struct screen *s, enum screen_style style, struct span escaped, uint32_t width,
                    enum screen_fit fit)
{
    uint32_t taken;
    if (text_width(escaped) <= width || width <= CUT_MARK_WIDTH) {
        add_run(s, style, start_of(escaped, width, &taken));
        return;
    }
    const uint32_t kept = width - CUT_MARK_WIDTH;
    add_run(s, style, start_of(escaped, fit == FIT_NAME ? (kept + 1) / 2 : kept, &taken));
    add_run(s, style, span_str(cut_mark));
    if (fit == FIT_NAME) {
        add_run(s, style, end_of(escaped, kept - taken));
    }
}

void screen_put_cell(struct screen *s, enum screen_style style, struct span text, uint32_t width,
                     enum screen_fit fit)
{
    struct buf escaped = {0};
    escape_for_screen(&escaped, text);
    width = min_u32(width, s->width - s->column);
    const uint32_t end = s->column + width, needed = text_width(buf_span(&escaped));
    if (fit == FIT_NUMBER && needed < width) {
        add_spaces(s, style, width - needed);
    }
    add_cut(s, style, buf_span(&escaped), end - s->column, fit);
    add_spaces(s, style, end - s->column);
    buf_deinit(&escaped);
}

void screen_put(struct screen *s, enum screen_style style, struct span text)
{
    screen_put_cell(s, style, text, screen_width_of(text), FIT_TEXT);
}

void screen_end_line(struct screen *s)
{
    s->line++;
    s->column = 0;
}

void screen_put_wrapped(struct screen *s, enum screen_style style, struct span text, uint32_t lines_max)
{
    struct buf escaped = {0};
    escape_for_screen(&escaped, text);
    const uint32_t indent = s->column, width = s->width - indent;
    struct span rest = buf_span(&escaped);
    for (uint32_t lines = 1; lines < lines_max; lines++) {
        uint32_t taken;
        struct span part = start_of(rest, width, &taken);
        if (part.len == rest.len || part.len == 0) {
            break;
        }
        const uint8_t *space = memrchr(rest.ptr, ' ', part.len + 1);
        part.len = space ? (size_t)(space - rest.ptr) : part.len;
        add_run(s, style, part);
        const size_t used = part.len + (space != NULL);
        rest = span_of(rest.ptr + used, rest.len - used);
        screen_end_line(s);
        add_spaces(s, STYLE_PLAIN, indent);
    }
    add_cut(s, style, rest, width, FIT_TEXT);
    screen_end_line(s);
    buf_deinit(&escaped);
}

void screen_remove_lines(struct screen *s, uint32_t first, uint32_t count)
{
    assert(first + count <= s->line);
    struct screen_run *runs = (struct screen_run *)s->runs.ptr;
    size_t kept = 0;
    for (size_t i = 0; i < s->runs.len / sizeof(*runs); i++) {
        struct screen_run run = runs[i];
        if (run.line >= first && run.line < first + count) {
            continue;
        }
        run.line -= run.line >= first ? count : 0;
        runs[kept++] = run;
    }
    s->runs.len = kept * sizeof(*runs);
    s->line -= count;
}

// ---- Reading ----

const struct screen_run *screen_run_at(const struct screen *s, size_t i)
{
    return i < s->runs.len / sizeof(struct screen_run) ? (const struct screen_run *)s->runs.ptr + i : NULL;
}

void screen_print(const struct screen *s, struct buf *out)
{
    size_t i = 0;
    for (uint32_t line = 0; line < s->line; line++) {
        const size_t begin = out->len;
        for (const struct screen_run *run; (run = screen_run_at(s, i)) && run->line == line; i++) {
            buf_bytes(out, s->text.ptr + run->at, run->len);
        }
        while (out->len > begin && out->ptr[out->len - 1] == ' ') {
            out->len--;
        }
        buf_u8(out, '\n');
    }
}
