// SPDX-License-Identifier: Apache-2.0
// warren.env, from which systemd gives the service its variables. Every program reads it, so that a check, a
// tool or a start by hand sees the same node. A variable of the process counts over it.
//
// The syntax is that of EnvironmentFile= in systemd.exec(5), and not the shell's: nothing is expanded, and a
// # within a line is text. What systemd would skip is skipped here too, with a warning.
//
// A node hands its environment on to its checks and to its own next start. SERVICE_VARIABLES then names the
// variables that came from the file, and for those the file counts, as it would after a reboot.
#include "node/base/utf8.h"
#include "node/config/loader.h"
#include <ctype.h>
#include <stdlib.h>
#include <unistd.h>

static const char blanks[] = " \t", line_ends[] = "\r\n";

#define SERVICE_VARIABLES "WARREN_SERVICE_VARIABLES"  // Names, each followed by '|'.

struct cursor {
    const char *at;  // In a string.
    uint32_t line;
};

static bool is_at(const struct cursor *c, const char *characters)
{
    return *c->at != '\0' && strchr(characters, *c->at);
}

static uint8_t take(struct cursor *c)
{
    assert(*c->at != '\0');
    c->line += *c->at == '\n' || (*c->at == '\r' && c->at[1] != '\n');
    return (uint8_t)*c->at++;
}

static void skip(struct cursor *c, const char *characters)
{
    while (is_at(c, characters)) {
        take(c);
    }
}

static void read_quoted(struct cursor *c, struct buf *value)
{
    const uint8_t quote = take(c);
    for (uint8_t next; *c->at != '\0' && (next = take(c)) != quote;) {
        const bool is_escape = quote == '"' && next == '\\';
        if (is_escape && is_at(c, "\n")) {
            take(c);
        } else {
            buf_u8(value, is_escape && is_at(c, "\"\\`$") ? take(c) : next);
        }
    }
}

// Returns whether the value has what a shell would take for a comment.
static bool read_value(struct cursor *c, struct buf *value)
{
    for (skip(c, blanks); is_at(c, "'\""); skip(c, blanks)) {
        read_quoted(c, value);
    }
    bool has_comment = false;
    size_t trimmed_len = value->len;
    while (*c->at != '\0' && !is_at(c, line_ends)) {
        has_comment |= *c->at == '#' && strchr(blanks, c->at[-1]);
        const bool is_blank = is_at(c, blanks);
        const uint8_t next = take(c);
        if (next != '\\') {
            buf_u8(value, next);
        } else if (is_at(c, line_ends)) {
            take(c);
        } else if (*c->at != '\0') {
            buf_u8(value, take(c));
        }
        trimmed_len = is_blank ? trimmed_len : value->len;
    }
    value->len = trimmed_len;
    buf_u8(value, '\0');
    return has_comment;
}

static bool is_from_file(const struct loader *l, struct span name)
{
    const char *names = environment_of_process(l, SERVICE_VARIABLES);
    return names && choice_index(span_str(names), name) >= 0;
}

static void read_assignment(struct loader *l, const char *path, struct cursor *c)
{
    const char *origin = config_text(l->config, "%s, line %u", path, c->line), *start = c->at;
    while (isalnum((unsigned char)*c->at) || *c->at == '_') {
        take(c);
    }
    char *name = config_text(l->config, "%.*s", (int)(c->at - start), start);
    skip(c, blanks);
    const bool is_valid = *c->at == '=' && *name != '\0' && !isdigit((unsigned char)*name);
    struct buf value = {0};
    c->at += strcspn(c->at, "=\r\n");
    if (*c->at == '=') {
        take(c);
        if (read_value(c, &value)) {
            loader_warn(l, origin, "the '#' is part of the value; put a comment on a line of its own");
        }
    }
    const char *given = environment_of_process(l, name);
    if (!is_valid) {
        loader_warn(l, origin,
                    "the line has no effect, because systemd takes only NAME=value, without `export` or a "
                    "byte order mark");
    } else if (!given || is_from_file(l, span_str(name)) || strcmp(given, (const char *)value.ptr) == 0) {
        struct file_variable *v = config_group_named(l->config, &l->service_variables, name, sizeof(*v));
        v->value = config_text(l->config, "%s", (const char *)value.ptr);
        v->origin = origin;
    }
    buf_deinit(&value);
}

static void parse(struct loader *l, const char *path, const char *text)
{
    struct cursor c = {.at = text, .line = 1};
    for (skip(&c, " \t\r\n"); *c.at != '\0'; skip(&c, " \t\r\n")) {
        if (is_at(&c, "#;")) {
            c.at += strcspn(c.at, line_ends);
        } else {
            read_assignment(l, path, &c);
        }
    }
}

static bool has_only_utf8(const struct config_groups *variables)
{
    for (uint32_t i = 0; i < variables->count; i++) {
        if (!utf8_is_valid(span_str(((const struct file_variable *)variables->items[i])->value))) {
            return false;
        }
    }
    return true;
}

// Returns whether it could be read.
static bool read_file(struct loader *l, const char *path)
{
    struct buf text = {0};
    const int failure = files_read_whole(path, &text);
    buf_u8(&text, '\0');
    if (failure == 0) {
        parse(l, path, (const char *)text.ptr);
        if (strlen((const char *)text.ptr) < text.len - 1 || !has_only_utf8(&l->service_variables)) {
            loader_warn(l, path, "the file has no effect, because systemd takes only UTF-8");
            l->service_variables = (struct config_groups){0};
        }
    } else if (!environment_of_process(l, "NOTIFY_SOCKET")) {  // Otherwise systemd has read it, as root.
        loader_warn(
            l, path,
            "the service gets variables from this file, but they are left out here: %s (running as uid %u)",
            strerror(failure), (unsigned)geteuid());
    }
    buf_deinit(&text);
    return failure == 0;
}

char **service_file_read(struct loader *l)
{
    struct node_config *c = l->config;
    files_locate(l);
    bool are_all_read = true;
    for (uint32_t i = 0; i < l->directories.count; i++) {
        const char *path = config_text(c, "%s/warren.env", l->directories.items[i]);
        if (!files_is_absent(path)) {
            are_all_read &= read_file(l, path);
        }
    }
    struct buf all = {0};
    for (char *const *entry = l->sources->environment; entry && *entry; entry++) {
        if (!are_all_read || !is_from_file(l, span_of(*entry, strcspn(*entry, "=")))) {
            buf_bytes(&all, entry, sizeof(*entry));
        }
    }
    for (uint32_t i = 0; i < l->service_variables.count; i++) {
        const struct file_variable *v = l->service_variables.items[i];
        const char *entry = config_text(c, "%s=%s", v->name, v->value);
        buf_bytes(&all, &entry, sizeof(entry));
    }
    buf_bytes(&all, &(char *){NULL}, sizeof(char *));
    return (char **)(void *)all.ptr;
}

void service_file_hand_on(const struct loader *l)
{
    struct buf names = {0};
    const char *before = getenv(SERVICE_VARIABLES);
    buf_printf(&names, "%s", before ? before : "");
    for (uint32_t i = 0; i < l->service_variables.count; i++) {
        const char *name = ((const struct file_variable *)l->service_variables.items[i])->name;
        if (getenv(name) && choice_index(buf_span(&names), span_str(name)) < 0) {
            buf_printf(&names, "%s|", name);
        }
    }
    if (names.len > 0) {
        buf_u8(&names, '\0');
        setenv(SERVICE_VARIABLES, (const char *)names.ptr, 1);
    }
    buf_deinit(&names);
}
