// SPDX-License-Identifier: Apache-2.0
// The format is an Erlang list of atoms with a final dot, such as "[rabbitmq_management,rabbitmq_stream].".
// RabbitMQ has no plugins that are on by default, so it needs no way to name disabled ones. Here they stand
// in a comment, which RabbitMQ would skip.
#include "node/plugin/plugin_file.h"
#include "node/base/mem.h"
#include "node/config/config.h"
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { FILE_BYTES_MAX = 64 << 10 };

static const char disabled_mark[] = "%% Disabled:";
static const char name_characters[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_@";

void plugin_file_deinit(struct plugin_file *f)
{
    buf_deinit(&f->absent);
}

const char *plugin_file_next_absent(const struct plugin_file *f, const char *previous)
{
    const size_t at = previous ? (size_t)(previous - (const char *)f->absent.ptr) + strlen(previous) + 1 : 0;
    return at < f->absent.len ? (const char *)f->absent.ptr + at : NULL;
}

char *plugin_file_in(const char *data_dir)
{
    struct buf path = {0};
    buf_printf(&path, "%s/plugin_changes%c", data_dir, '\0');
    return (char *)path.ptr;
}

// ---- Reading ----

// Reads names, whatever separates them. `absent` may be NULL.
static plugin_set read_names(struct span text, struct buf *absent)
{
    plugin_set set = 0;
    for (size_t at = 0, end = 0; at < text.len; at = ++end) {
        while (end < text.len && text.ptr[end] != '\0' && strchr(name_characters, text.ptr[end])) {
            end++;
        }
        const struct span name = span_of(text.ptr + at, end - at);
        set |= plugin_named(name);
        if (absent && name.len > 0 && plugin_named(name) == 0) {
            buf_span_bytes(absent, name);
            buf_u8(absent, '\0');
        }
    }
    return set;
}

static const char *skip_space(const char *p, struct plugin_file *f)
{
    for (; *(p += strspn(p, " \t\r\n")) == '%'; p += strcspn(p, "\n")) {
        if (span_starts_with(span_of(p, strcspn(p, "\n")), disabled_mark)) {
            f->choice.disabled |= read_names(span_of(p, strcspn(p, "\n")), NULL);
        }
    }
    return p;
}

// Returns the position behind the name, or NULL if there is none.
static const char *read_atom(const char *p, struct plugin_file *f)
{
    const bool is_quoted = *p == '\'';
    p += is_quoted;
    const size_t len = strspn(p, name_characters);
    f->choice.enabled |= read_names(span_of(p, len), &f->absent);
    return len > 0 && (!is_quoted || p[len] == '\'') ? p + len + is_quoted : NULL;
}

static bool parse(const char *p, struct plugin_file *f)
{
    p = skip_space(p, f);
    if (*p != '[') {
        return *p == '\0';
    }
    p = skip_space(p + 1, f);
    for (bool has_more = *p != ']'; has_more;) {
        if (!(p = read_atom(p, f))) {
            return false;
        }
        p = skip_space(p, f);
        has_more = *p == ',';
        p = skip_space(p + has_more, f);
    }
    return *p == ']' && *(p = skip_space(p + 1, f)) == '.' && *skip_space(p + 1, f) == '\0';
}

enum rc plugin_file_read(const char *path, struct plugin_file *f, struct buf *why)
{
    FILE *file = fopen(path, "re");
    if (!file && (errno == ENOENT || errno == ENOTDIR)) {
        return RC_OK;
    }
    char *text = mem_zalloc(FILE_BYTES_MAX + 1);
    const size_t len = file ? fread(text, 1, FILE_BYTES_MAX, file) : 0;
    struct plugin_file found = {0};
    enum rc rc = RC_OK;
    if (!file || ferror(file)) {
        buf_printf(why, "cannot read %s: %s", path, strerror(errno));
        rc = RC_IO;
    } else if (len == FILE_BYTES_MAX || strlen(text) != len || !parse(text, &found)) {
        buf_printf(why, "%s is not a list of plugins like [rabbitmq_management,rabbitmq_stream].", path);
        rc = RC_MALFORMED;
    } else {
        f->choice.enabled |= found.choice.enabled;
        f->choice.disabled |= found.choice.disabled & ~found.choice.enabled;
        buf_span_bytes(&f->absent, buf_span(&found.absent));
    }
    if (file) {
        fclose(file);
    }
    plugin_file_deinit(&found);
    free(text);
    return rc;
}

enum rc plugin_file_read_configured(const struct node_config *config, struct plugin_file *f, struct buf *why)
{
    const char *names = config->enabled_plugins ? config->enabled_plugins : "";
    f->choice.enabled |= strcmp(names, "ALL") == 0 ? plugins_all() : read_names(span_str(names), &f->absent);
    return plugin_file_read(config->enabled_plugins_file, f, why);
}

// ---- Writing ----

static void format(const struct plugin_file *f, struct buf *out)
{
    buf_u8(out, '[');
    plugins_put_names(out, f->choice.enabled);
    for (const char *name = NULL; (name = plugin_file_next_absent(f, name));) {
        buf_printf(out, "%s%s", out->len > 1 ? ", " : "", name);
    }
    buf_printf(out, "].\n");
    if (f->choice.disabled != 0) {
        buf_printf(out, "%s ", disabled_mark);
        plugins_put_names(out, f->choice.disabled);
        buf_u8(out, '\n');
    }
}

// Takes `fd`, which may be -1. These return 0 or an errno.
static int write_all(int fd, struct span text)
{
    if (fd < 0) {
        return errno;
    }
    errno = ENOSPC;  // For a short write.
    const int failure = write(fd, text.ptr, text.len) == (ssize_t)text.len && fsync(fd) == 0 ? 0 : errno;
    close(fd);
    return failure;
}

static int sync_directory(const char *path)
{
    const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    const int failure = fd >= 0 && fsync(fd) == 0 ? 0 : errno;
    if (fd >= 0) {
        close(fd);
    }
    return failure;
}

// The node must be able to read a file that root has written, whatever root's umask.
static int replace(const char *path, struct span text)
{
    struct buf name = {0};
    buf_printf(&name, "%s.partial-XXXXXX%c", path, '\0');
    char *partial = (char *)name.ptr;
    const int fd = mkostemp(partial, O_CLOEXEC);
    int failure = write_all(fd, text);
    if (failure == 0 && (chmod(partial, 0644) != 0 || rename(partial, path) != 0)) {
        failure = errno;
    }
    if (failure == 0) {
        failure = sync_directory(dirname(partial));
    } else if (fd >= 0) {
        unlink(partial);
    }
    buf_deinit(&name);
    return failure;
}

enum rc plugin_file_write(const char *path, const struct plugin_file *f, struct buf *why)
{
    struct buf text = {0};
    format(f, &text);
    int failure = replace(path, buf_span(&text));
    // The file may be writable although its directory is not, or be mounted by itself.
    if ((failure == EACCES || failure == EROFS || failure == EBUSY) && access(path, W_OK) == 0) {
        failure = write_all(open(path, O_WRONLY | O_TRUNC | O_CLOEXEC), buf_span(&text));
    }
    buf_deinit(&text);
    if (failure != 0) {
        buf_printf(why, "cannot write %s: %s (running as uid %u)", path, strerror(failure),
                   (unsigned)geteuid());
    }
    return failure == 0 ? RC_OK : RC_IO;
}
