// SPDX-License-Identifier: Apache-2.0
// An LD_PRELOAD library under which the server's file operations fail, those of LMDB included. A test steers
// it through the file FILE_ERRORS, which both map into memory (tests/lib/file_errors.py).
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum kind { OPEN = 1, CREATE = 2, READ = 4, STAT = 8, NAME = 16, ALLOCATE = 32, WRITE = 64, SYNC = 128 };

static struct control {
    _Atomic int64_t kinds;  // Of the operations that count.
    int64_t error;
    int64_t first;     // The number of the first one that fails, from 1.
    int64_t lasts_ms;  // All fail for so long after it.
    _Atomic int64_t count, until_ms, failed_kinds;
    char prefix[512];  // Of the paths that count.
    char first_failure[512];
} *control;

__attribute__((constructor)) static void attach(void)
{
    const char *path = getenv("FILE_ERRORS");
    if (path && strcmp(program_invocation_short_name, "warren") == 0) {
        const int fd = open(path, O_RDWR | O_CLOEXEC);
        control = mmap(NULL, sizeof(*control), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
        close(fd);
    }
}

// The file is `name` relative to `fd`, or `fd` itself if the name is empty. Sets errno if the call is to
// fail.
static bool fails(const char *call, enum kind kind, int fd, const char *name)
{
    if (!control || !(control->kinds & kind)) {
        return false;
    }
    char link[32], path[2 * PATH_MAX];
    snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
    const ssize_t len = name[0] == '/' || fd < 0 ? 0 : readlink(link, path, PATH_MAX);
    snprintf(path + (len > 0 ? len : 0), PATH_MAX, "%s%s", len > 0 && name[0] ? "/" : "", name);
    if (strncmp(path, control->prefix, strlen(control->prefix)) != 0) {
        return false;
    }
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    const int64_t now_ms = now.tv_sec * 1000 + now.tv_nsec / 1000000;
    if (++control->count == control->first) {
        control->until_ms = now_ms + control->lasts_ms;
        snprintf(control->first_failure, sizeof(control->first_failure), "%s %.400s", call, path);
    } else if (now_ms >= control->until_ms) {
        return false;
    }
    control->failed_kinds |= kind;
    errno = (int)control->error;
    return true;
}

#define REAL(call) ((__typeof__(&(call)))dlsym(RTLD_NEXT, #call))
#define WRAP(type, call, kind, fd, name, parameters, ...)                                                    \
    type call parameters                                                                                     \
    {                                                                                                        \
        return fails(#call, kind, fd, name) ? -1 : REAL(call)(__VA_ARGS__);                                  \
    }

static int open_file(int dir, const char *name, int flags, va_list rest)
{
    const bool has_mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE;
    const mode_t mode = has_mode ? va_arg(rest, mode_t) : 0;
    return fails("open", has_mode ? CREATE : OPEN, dir, name) ? -1 : REAL(openat)(dir, name, flags, mode);
}

int openat(int dir, const char *name, int flags, ...)
{
    va_list rest;
    va_start(rest, flags);
    const int fd = open_file(dir, name, flags, rest);
    va_end(rest);
    return fd;
}

int open(const char *name, int flags, ...)
{
    va_list rest;
    va_start(rest, flags);
    const int fd = open_file(AT_FDCWD, name, flags, rest);
    va_end(rest);
    return fd;
}

FILE *fopen(const char *name, const char *mode)
{
    return fails("fopen", mode[0] == 'r' ? OPEN : CREATE, AT_FDCWD, name) ? NULL : REAL(fopen)(name, mode);
}

DIR *opendir(const char *name)
{
    return fails("opendir", OPEN, AT_FDCWD, name) ? NULL : REAL(opendir)(name);
}

struct dirent *readdir(DIR *dir)
{
    return fails("readdir", READ, dirfd(dir), "") ? NULL : REAL(readdir)(dir);
}

// clang-format off
WRAP(ssize_t, read, READ, fd, "", (int fd, void *to, size_t n), fd, to, n)
WRAP(ssize_t, pread, READ, fd, "", (int fd, void *to, size_t n, off_t at), fd, to, n, at)
WRAP(int, stat, STAT, AT_FDCWD, name, (const char *name, struct stat *s), name, s)
WRAP(int, fstat, STAT, fd, "", (int fd, struct stat *s), fd, s)
WRAP(int, fstatat, STAT, fd, name, (int fd, const char *name, struct stat *s, int flags), fd, name, s, flags)
WRAP(int, mkdir, NAME, AT_FDCWD, name, (const char *name, mode_t mode), name, mode)
WRAP(int, mkdirat, NAME, fd, name, (int fd, const char *name, mode_t mode), fd, name, mode)
WRAP(int, rename, NAME, AT_FDCWD, to, (const char *from, const char *to), from, to)
WRAP(int, renameat, NAME, b, to, (int a, const char *from, int b, const char *to), a, from, b, to)
WRAP(int, linkat, NAME, b, to, (int a, const char *from, int b, const char *to, int f), a, from, b, to, f)
WRAP(int, unlink, NAME, AT_FDCWD, name, (const char *name), name)
WRAP(int, unlinkat, NAME, fd, name, (int fd, const char *name, int flags), fd, name, flags)
WRAP(int, fallocate, ALLOCATE, fd, "", (int fd, int mode, off_t at, off_t n), fd, mode, at, n)
WRAP(int, ftruncate, WRITE, fd, "", (int fd, off_t n), fd, n)
WRAP(ssize_t, write, WRITE, fd, "", (int fd, const void *from, size_t n), fd, from, n)
WRAP(ssize_t, writev, WRITE, fd, "", (int fd, const struct iovec *v, int n), fd, v, n)
WRAP(ssize_t, pwrite, WRITE, fd, "", (int fd, const void *from, size_t n, off_t at), fd, from, n, at)
WRAP(ssize_t, pwritev, WRITE, fd, "", (int fd, const struct iovec *v, int n, off_t at), fd, v, n, at)
WRAP(int, fsync, SYNC, fd, "", (int fd), fd)
WRAP(int, fdatasync, SYNC, fd, "", (int fd), fd)
// clang-format on
