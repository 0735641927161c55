// SPDX-License-Identifier: Apache-2.0
// Read-only access below one directory (import_dir.h).
//
// A path is opened one component at a time, because older kernels and some containers lack openat2. Each
// component is examined first, since merely opening a device or a pipe can block or have an effect.
#include "node/tools/import/files/import_dir.h"
#include "node/base/host_error.h"
#include "node/base/mem.h"
#include "node/config/erlang_term.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

// Reasons to refuse a path, beside the values of errno.
enum { REFUSED_NAME = -1, REFUSED_LINK = -2, REFUSED_SPECIAL = -3 };

static enum rc report(struct import_dir *dir, const char *path, int error)
{
    switch (error) {
    case REFUSED_NAME:
        return import_error(dir, path, "this path could lead out of the directory");
    case REFUSED_LINK:
        return import_error(dir, path, "this path has a symbolic link, which the import does not follow");
    case REFUSED_SPECIAL:
        return import_error(dir, path, "it is neither a regular file nor a folder");
    default:
        import_error(dir, path, "cannot read it: %s (running as uid %u)", strerror(error),
                     (unsigned)geteuid());
        return host_error_rc(HOST_CALL_ACCESS, error);
    }
}

enum rc import_dir_open(struct import_dir *dir, const char *name)
{
    *dir = (struct import_dir){.name = mem_strndup(name, strlen(name))};
    dir->fd = open(name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return dir->fd < 0 ? report(dir, "", errno) : RC_OK;
}

struct import_dir import_dir_quiet(const struct import_dir *dir)
{
    return (struct import_dir){
        .fd = dir->fd, .name = mem_strndup(dir->name, strlen(dir->name)), .borrows_fd = true};
}

void import_dir_close(struct import_dir *dir)
{
    if (dir->name && dir->fd >= 0 && !dir->borrows_fd) {
        close(dir->fd);
    }
    free(dir->name);
    buf_deinit(&dir->errors);
    buf_deinit(&dir->notes);
    *dir = (struct import_dir){0};
}

struct import_path import_path(const char *folder, const char *format, ...)
{
    struct import_path path;
    const size_t len = (size_t)snprintf(path.text, sizeof(path.text), "%s%s", folder, folder[0] ? "/" : "");
    if (len < sizeof(path.text)) {
        va_list arguments;
        va_start(arguments, format);
        vsnprintf(path.text + len, sizeof(path.text) - len, format, arguments);
        va_end(arguments);
    }
    return path;
}

bool import_is_file_name(struct span name)
{
    return name.len > 0 && name.len <= NAME_MAX && !memchr(name.ptr, '/', name.len) &&
           !memchr(name.ptr, 0, name.len) && !span_equal(name, span_str(".")) &&
           !span_equal(name, span_str(".."));
}

// Returns 0 and a new descriptor, or the reason why not.
static int open_component(int parent, const char *name, int *fd, struct stat *status)
{
    if (strcmp(name, "..") == 0) {
        return REFUSED_NAME;
    }
    if (fstatat(parent, name, status, AT_SYMLINK_NOFOLLOW) != 0) {
        return errno;
    }
    if (!S_ISREG(status->st_mode) && !S_ISDIR(status->st_mode)) {
        return S_ISLNK(status->st_mode) ? REFUSED_LINK : REFUSED_SPECIAL;
    }
    *fd = openat(parent, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    return *fd < 0 ? errno : 0;
}

static int open_path(const struct import_dir *dir, const char *path, int *fd, struct stat *status)
{
    if (strlen(path) >= IMPORT_PATH_BYTES - 1) {  // import_path may have cut it off.
        return ENAMETOOLONG;
    }
    if (path[0] == '/') {
        return REFUSED_NAME;
    }
    struct import_path copy = import_path("", "%s", path[0] ? path : ".");
    char *rest = NULL;
    int error = 0;
    *fd = dir->fd;
    for (char *name = strtok_r(copy.text, "/", &rest); name && !error; name = strtok_r(NULL, "/", &rest)) {
        const int parent = *fd;
        error = open_component(parent, name, fd, status);
        if (parent != dir->fd) {
            close(parent);
        }
    }
    return error;
}

static enum rc open_as(struct import_dir *dir, const char *path, bool is_folder, int *fd, struct stat *status)
{
    const int error = open_path(dir, path, fd, status);
    if (error) {
        return error == ENOENT ? RC_NO_FILE : report(dir, path, error);
    }
    if (S_ISDIR(status->st_mode) != is_folder) {
        close(*fd);
        return report(dir, path, is_folder ? ENOTDIR : EISDIR);
    }
    return RC_OK;
}

enum import_kind import_dir_kind(struct import_dir *dir, const char *path)
{
    struct stat status = {0};
    int fd = -1;
    const int error = open_path(dir, path, &fd, &status);
    if (error) {
        return error == ENOENT || error == ENOTDIR ? IMPORT_ABSENT : IMPORT_OTHER;
    }
    close(fd);
    return S_ISDIR(status.st_mode) ? IMPORT_FOLDER : IMPORT_FILE;
}

static int compare_names(const void *a, const void *b)
{
    const struct span x = span_str(*(char *const *)a), y = span_str(*(char *const *)b);
    if (x.len != y.len) {
        return x.len < y.len ? -1 : 1;
    }
    return span_compare(x, y);
}

// Returns 0 or the value of errno.
static int read_names(DIR *stream, const char *suffix, struct import_names *out)
{
    size_t capacity = 0;
    for (;;) {
        errno = 0;
        const struct dirent *entry = readdir(stream);
        if (!entry) {
            return errno;
        }
        const struct span name = span_str(entry->d_name);
        if (!import_is_file_name(name) || name.len < strlen(suffix) ||
            strcmp(entry->d_name + name.len - strlen(suffix), suffix) != 0) {
            continue;
        }
        if (out->count == capacity) {
            capacity = 2 * capacity + 16;
            out->items = mem_realloc(out->items, capacity * sizeof(*out->items));
        }
        out->items[out->count++] = mem_strndup(name.ptr, name.len);
    }
}

enum rc import_dir_list(struct import_dir *dir, const char *folder, const char *suffix,
                        struct import_names *out)
{
    struct stat status = {0};
    int fd = -1;
    *out = (struct import_names){0};
    TRY(open_as(dir, folder, true, &fd, &status));
    DIR *stream = fdopendir(fd);
    const int error = stream ? read_names(stream, suffix, out) : errno;
    if (stream) {
        closedir(stream);
    } else {
        close(fd);
    }
    if (error) {
        import_names_deinit(out);
        return report(dir, folder, error);
    }
    if (out->count > 1) {
        qsort(out->items, out->count, sizeof(*out->items), compare_names);
    }
    return RC_OK;
}

void import_names_deinit(struct import_names *names)
{
    for (size_t i = 0; i < names->count; i++) {
        free(names->items[i]);
    }
    free(names->items);
    *names = (struct import_names){0};
}

enum rc import_file_open(struct import_dir *dir, const char *path, struct import_file *file)
{
    struct stat status = {0};
    *file = (struct import_file){.dir = dir};
    TRY(open_as(dir, path, false, &file->fd, &status));
    file->path = mem_strndup(path, strlen(path));
    file->size = (uint64_t)status.st_size;
    return RC_OK;
}

void import_file_close(struct import_file *file)
{
    if (file->path) {
        close(file->fd);
        free(file->path);
        file->path = NULL;
    }
}

enum rc import_file_read(struct import_file *file, uint64_t offset, size_t len, struct buf *out)
{
    out->len = 0;
    if (offset > file->size || len > file->size - offset) {
        return import_damage(file->dir, file->path, offset,
                             "%zu bytes should follow, but the file ends at %" PRIu64, len, file->size);
    }
    buf_reserve(out, len);
    while (out->len < len) {
        const ssize_t got = pread(file->fd, out->ptr + out->len, len - out->len, (off_t)(offset + out->len));
        if (got > 0) {
            out->len += (size_t)got;
        } else if (got == 0) {
            return import_error(file->dir, file->path, "it became shorter while it was read");
        } else if (errno != EINTR) {
            return report(file->dir, file->path, errno);
        }
    }
    return RC_OK;
}

enum rc import_dir_read(struct import_dir *dir, const char *path, size_t bytes_max, struct buf *out)
{
    struct import_file file;
    out->len = 0;
    TRY(import_file_open(dir, path, &file));
    enum rc rc;
    if (file.size > bytes_max) {
        rc = import_error(dir, path, "it has %" PRIu64 " bytes, and the limit is %zu", file.size, bytes_max);
    } else {
        rc = import_file_read(&file, 0, (size_t)file.size, out);
    }
    import_file_close(&file);
    return rc;
}

enum rc import_dir_read_term(struct import_dir *dir, const char *path, struct term_arena *arena,
                             const struct term **out)
{
    struct buf text = {0};
    size_t error_at = 0;
    *out = NULL;
    enum rc rc = import_dir_read(dir, path, ERLANG_SOURCE_BYTES_MAX, &text);
    if (rc == RC_OK && term_parse(arena, buf_span(&text), out, &error_at) != RC_OK) {
        rc = import_damage(dir, path, error_at, "this is not one Erlang term");
    }
    buf_deinit(&text);
    return rc;
}
