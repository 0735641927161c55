// SPDX-License-Identifier: Apache-2.0
// A line may end in LF, CRLF or CR. The parser reads each of them as one '\n'.
#include "node/config/shell_file.h"
#include "node/base/byte_order_mark.h"
#include "node/base/mem.h"
#include <ctype.h>
#include <stdlib.h>

enum { END = -1 };

static const char not_an_assignment[] = "expected NAME=value; Warren does not run shell commands";

struct parser {
    struct span text;
    size_t at;
    uint32_t line;
    char *const *environment;
    const char *host;
    struct shell_file *file;
    struct buf value;  // Of the assignment that is being read.
    bool is_computed;  // That value needs a shell.
};

static bool fail(struct parser *p, uint32_t line, const char *message)
{
    p->file->error = message;
    p->file->error_line = line;
    return false;
}

static int peek(const struct parser *p)
{
    if (p->at == p->text.len) {
        return END;
    }
    return p->text.ptr[p->at] == '\r' ? '\n' : p->text.ptr[p->at];
}

static int next(struct parser *p)
{
    const int c = peek(p);
    if (c != END) {
        p->at += span_starts_with(span_of(p->text.ptr + p->at, p->text.len - p->at), "\r\n") ? 2 : 1;
        p->line += c == '\n';
    }
    return c;
}

static bool take(struct parser *p, int c)
{
    return peek(p) == c && next(p) != END;
}

// Empty if no name starts here.
static struct span take_name(struct parser *p)
{
    const size_t start = p->at;
    while (isalpha(peek(p)) || peek(p) == '_' || (p->at > start && isdigit(peek(p)))) {
        p->at++;
    }
    return span_of(p->text.ptr + start, p->at - start);
}

// ---- values ----

static void add_value_of(struct parser *p, struct span name)
{
    for (uint32_t i = p->file->count; i-- > 0;) {
        struct shell_variable *v = &p->file->variables[i];
        if (span_equal(span_str(v->name), name)) {
            v->is_referred_to = true;
            p->is_computed |= !v->value;
            buf_span_bytes(&p->value, span_str(v->value ? v->value : ""));
            return;
        }
    }
    for (char *const *entry = p->environment; entry && *entry; entry++) {
        if (strncmp(*entry, (const char *)name.ptr, name.len) == 0 && (*entry)[name.len] == '=') {
            buf_span_bytes(&p->value, span_str(*entry + name.len + 1));
            return;
        }
    }
    if (span_equal(name, span_str("HOSTNAME"))) {
        buf_span_bytes(&p->value, span_str(p->host));
    }
}

static bool take_text(struct parser *p, const char *text)
{
    const bool is_next = span_starts_with(span_of(p->text.ptr + p->at, p->text.len - p->at), text);
    p->at += is_next ? strlen(text) : 0;
    return is_next;
}

// Reads the rest of $(...) or `...` if its command only asks for the host's name.
static bool take_hostname(struct parser *p, int closer)
{
    const size_t start = p->at;
    const bool is_short = take_text(p, "hostname -s");
    if ((is_short || take_text(p, "hostname")) && take(p, closer)) {
        buf_bytes(&p->value, p->host, is_short ? strcspn(p->host, ".") : strlen(p->host));
        return true;
    }
    p->at = start;
    return false;
}

// Reads the rest of ${NAME:-WORD} if the word is plain text.
static bool take_fallback(struct parser *p, struct span name)
{
    const size_t start = p->at, len_before = p->value.len;
    if (name.len == 0 || !take_text(p, ":-")) {
        return false;
    }
    while (peek(p) != END && !strchr("}$`\\\"'\n", peek(p))) {
        p->at++;
    }
    const struct span word = span_of(p->text.ptr + start + 2, p->at - start - 2);
    if (!take(p, '}')) {
        p->at = start;
        return false;
    }
    add_value_of(p, name);
    if (p->value.len == len_before) {
        buf_span_bytes(&p->value, word);
    }
    return true;
}

// Skips to the end of $(...), ${...} or `...`, whose beginning has been read.
static bool skip_computed(struct parser *p, int opener, int closer)
{
    const uint32_t line = p->line;
    p->is_computed = true;
    for (size_t depth = 1; depth > 0;) {
        const int c = next(p);
        if (c == END) {
            return fail(p, line, "a substitution is not closed");
        }
        if (c == '\\') {
            next(p);
        } else if (c == closer) {
            depth--;
        } else if (c == opener) {
            depth++;
        }
    }
    return true;
}

// Reads what follows a dollar sign.
static bool read_substitution(struct parser *p)
{
    if (take(p, '(')) {
        return take_hostname(p, ')') || skip_computed(p, '(', ')');
    }
    const bool has_braces = take(p, '{');
    const struct span name = take_name(p);
    if (has_braces && !take(p, '}')) {
        return take_fallback(p, name) || skip_computed(p, '{', '}');
    }
    if (name.len > 0) {
        add_value_of(p, name);
    } else {
        p->is_computed = true;
    }
    return true;
}

static void read_escape(struct parser *p, bool is_quoted)
{
    const int c = next(p);
    if (c == '\n' || c == END) {
        return;
    }
    if (is_quoted && !strchr("$`\"\\", c)) {
        buf_u8(&p->value, '\\');
    }
    buf_u8(&p->value, (uint8_t)c);
}

// Reads one character, escape or substitution. `*quote` is the quotation mark that is open, or 0.
static bool read_piece(struct parser *p, int *quote)
{
    const int c = next(p);
    if (c == *quote) {
        *quote = 0;
    } else if (*quote == 0 && (c == '"' || c == '\'')) {
        *quote = c;
    } else if (*quote == 0 && strchr("&|<>()", c)) {
        return fail(p, p->line, not_an_assignment);
    } else if (*quote == '\'' || !strchr("$`\\", c)) {
        buf_u8(&p->value, (uint8_t)c);
    } else if (c == '\\') {
        read_escape(p, *quote != 0);
    } else {
        return c == '$' ? read_substitution(p) : take_hostname(p, '`') || skip_computed(p, '`', '`');
    }
    return true;
}

static bool ends_word(int c)
{
    return c == END || c == ';' || isspace(c);
}

static bool read_assignment(struct parser *p, struct span name)
{
    struct shell_file *f = p->file;
    const uint32_t line = p->line;
    if (f->count == SHELL_VARIABLES_MAX) {
        return fail(p, line, "there are more than 1,000 assignments");
    }
    p->value.len = 0;
    p->is_computed = false;
    for (int quote = 0; quote != 0 || !ends_word(peek(p));) {
        if (peek(p) == END) {
            return fail(p, line, "the closing quote is missing");
        }
        if (!read_piece(p, &quote)) {
            return false;
        }
        if (p->value.len > SHELL_VALUE_BYTES_MAX) {
            return fail(p, line, "the value is longer than 64 KiB");
        }
    }
    buf_u8(&p->value, 0);
    f->variables = mem_realloc(f->variables, (f->count + 1) * sizeof(*f->variables));
    f->variables[f->count++] =
        (struct shell_variable){.name = mem_strndup(name.ptr, name.len),
                                .value = p->is_computed ? NULL : mem_strndup(p->value.ptr, p->value.len - 1),
                                .line = line};
    return true;
}

// ---- commands ----

static void skip_blanks_and_comment(struct parser *p)
{
    while (take(p, ' ') || take(p, '\t')) {
    }
    if (peek(p) == '#') {
        while (peek(p) != '\n' && peek(p) != END) {
            next(p);
        }
    }
}

static void mark_exported(struct parser *p, struct span name)
{
    for (uint32_t i = 0; i < p->file->count; i++) {
        p->file->variables[i].is_exported |= span_equal(span_str(p->file->variables[i].name), name);
    }
}

// Reads up to and including the end of the line or a semicolon.
static bool read_command(struct parser *p)
{
    bool is_export = false;
    for (skip_blanks_and_comment(p); !take(p, '\n') && !take(p, ';') && peek(p) != END;
         skip_blanks_and_comment(p)) {
        const struct span name = take_name(p);
        if (name.len > 0 && take(p, '=')) {
            if (!read_assignment(p, name)) {
                return false;
            }
            p->file->variables[p->file->count - 1].is_exported = is_export;
        } else if (!is_export && span_equal(name, span_str("ulimit")) && ends_word(peek(p))) {
            // The node raises its limit of open files by itself.
            while (isalnum(peek(p)) || peek(p) == '-' || peek(p) == ' ' || peek(p) == '\t') {
                p->at++;
            }
        } else if (name.len > 0 && ends_word(peek(p)) &&
                   (is_export || span_equal(name, span_str("export")))) {
            mark_exported(p, name);
            is_export = true;
        } else {
            return fail(p, p->line, not_an_assignment);
        }
    }
    return true;
}

bool shell_file_parse(struct shell_file *f, struct span text, char *const *environment, const char *host)
{
    *f = (struct shell_file){0};
    struct parser p = {
        .text = byte_order_mark_skip(text), .line = 1, .environment = environment, .host = host, .file = f};
    if (text.len > 0 && memchr(text.ptr, 0, text.len)) {
        return fail(&p, 1, "the file has NUL bytes; save it as UTF-8");
    }
    while (peek(&p) != END && read_command(&p)) {
    }
    buf_deinit(&p.value);
    return f->error == NULL;
}

void shell_file_deinit(struct shell_file *f)
{
    for (uint32_t i = 0; i < f->count; i++) {
        free(f->variables[i].name);
        free(f->variables[i].value);
    }
    free(f->variables);
    *f = (struct shell_file){0};
}
