// SPDX-License-Identifier: Apache-2.0
// The real disk (disk.h): a directory on a POSIX file system, every path relative to it.
//
// A write that fails, or a sync that fails, is never tried again: the kernel reports a write-back error once and then
// calls the pages clean although their content is gone (engine-notes §1.9). `failed` is set and everything that would
// change the disk is refused from then on. A shortage is not a failure: nothing was promised. host_error.h sorts
// the errors, and the temporary ones are reported to host_trouble.h from here.
//
// A process whose clients have taken all descriptors must still find its own data.
// So a few descriptors are kept aside; one is given
// away for each file that finds none, and a file that is closed takes its place, at once, so that nobody else gets it.
//
// Threads: any that may block; a file belongs to one thread at a time. `failed` is read and written atomically.
#include "consensus/wal/disk.h"
#include "node/base/file_cache.h"
#include "node/base/file_space.h"
#include "node/base/host_trouble.h"
#include "node/base/log.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/vfs.h>
#include <unistd.h>

// More than threads open at a time: each has one file, or two, and a connection may be quicker where one was given away.
enum { SPARES = 32 };
enum { HINT_BYTES = 128 << 10 };  // Of what will be read, at a time.
enum { PAGE_BYTES = 4096, FOLIO_BYTES = 2 << 20, SMALL_WRITE_BYTES = 64 << 10 };
enum { STAT_BLOCK_BYTES = 512 };  // The unit of st_blocks.

struct disk_posix {
    struct disk base;
    int root_fd;
    int lock_fd;  // Holds the lock on LOCK as long as it is open.
    pthread_mutex_t mutex;
    int spares[SPARES];  // Under mutex: duplicates of root_fd.
    int spares_count;    // The same.
};

struct disk_file {
    struct disk_posix *disk;
    int fd;
    bool needs_fsync;  // Not preallocated by the file system: sizes change, fdatasync may not be trusted with them.
    bool has_partial_pages;  // A write began or ended within a page.
    uint64_t written_to;     // Where the last write ended.
    uint64_t uncached_to;    // See uncache_ahead.
    char path[];             // As it was opened, for messages.
};

static struct disk_posix *posix(struct disk *d)
{
    return container_of(d, struct disk_posix, base);
}

static bool is_failed(const struct disk_posix *d)
{
    return __atomic_load_n(&d->base.failed, __ATOMIC_ACQUIRE);
}

// The result of a write or sync that has set errno.
static enum rc fail(struct disk_posix *d, enum host_call call, const char *verb, const char *path)
{
    const int error = errno;
    const enum rc rc = host_trouble_report(call, error, verb, path);
    if (rc == RC_IO) {
        disk_fail(&d->base);
        log_critical("disk: cannot %s %s: %s; nothing more is written", verb, path, strerror(error));
    }
    return rc;
}

// For calls that promise nothing about data.
static enum rc refuse(const char *verb, const char *path)
{
    return host_trouble_report(HOST_CALL_ACCESS, errno, verb, path);
}

// Fails if `path` is in a folder that has lost its mark.
static enum rc check_mounted(struct disk_posix *d, const char *path)
{
    static const char *const marks[] = {"wal/" DISK_FOLDER_MARK, "seg/" DISK_FOLDER_MARK, "streams/" DISK_FOLDER_MARK};
    const size_t len = strcspn(path, "/");
    for (size_t i = 0; d->base.are_folders_marked && i < sizeof(marks) / sizeof(marks[0]); i++) {
        struct stat st;
        if (strncmp(marks[i], path, len) != 0 || marks[i][len] != '/' || fstatat(d->root_fd, marks[i], &st, 0) == 0) {
            continue;
        }
        if (errno != ENOENT) {
            return refuse("reach", path);
        }
        host_trouble_report_text(RC_INACCESSIBLE, "cannot reach %s: %s is gone, so its volume may not be mounted", path, marks[i]);
        return RC_INACCESSIBLE;
    }
    return RC_OK;
}

// ENOSPC does not tell a lack of inodes from a lack of bytes.
static bool lacks_inodes(struct disk_posix *d, const char *path)
{
    char folder[PATH_MAX];
    const char *slash = strrchr(path, '/');
    snprintf(folder, sizeof(folder), "./%.*s", slash ? (int)(slash - path) : 0, path);
    const int fd = openat(d->root_fd, folder, O_PATH | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    struct statvfs v;
    const bool lacks = fstatvfs(fd, &v) == 0 && v.f_files > 0 && v.f_favail == 0;
    close(fd);
    return lacks;
}

// As refuse, for a call that looks up or makes a name below the root.
static enum rc refuse_name(struct disk_posix *d, const char *verb, const char *path)
{
    const int error = errno;
    if (error == ENOENT) {
        TRY(check_mounted(d, path));
    }
    if (error == ENOSPC && lacks_inodes(d, path)) {
        host_trouble_report_text(RC_NO_SPACE, "cannot %s %s: its file system has no free inode", verb, path);
        return RC_NO_SPACE;
    }
    return host_trouble_report(HOST_CALL_ACCESS, error, verb, path);
}

// As openat below the root, with a descriptor from those kept aside if there is no other.
static int fd_open(struct disk_posix *d, const char *path, int flags)
{
    int fd = openat(d->root_fd, path, flags | O_CLOEXEC, 0640);
    if (fd >= 0 || (errno != EMFILE && errno != ENFILE)) {
        return fd;
    }
    pthread_mutex_lock(&d->mutex);
    while (fd < 0 && (errno == EMFILE || errno == ENFILE) && d->spares_count > 0) {
        close(d->spares[--d->spares_count]);
        fd = openat(d->root_fd, path, flags | O_CLOEXEC, 0640);
    }
    pthread_mutex_unlock(&d->mutex);
    return fd;
}

static void fd_close(struct disk_posix *d, int fd)
{
    pthread_mutex_lock(&d->mutex);
    const bool is_kept = d->spares_count < SPARES && dup3(d->root_fd, fd, O_CLOEXEC) == fd;
    if (is_kept) {
        d->spares[d->spares_count++] = fd;
    }
    pthread_mutex_unlock(&d->mutex);
    if (!is_kept) {
        close(fd);
    }
}

static void spares_take(struct disk_posix *d)
{
    for (int fd; d->spares_count < SPARES && (fd = fcntl(d->root_fd, F_DUPFD_CLOEXEC, 0)) >= 0;) {
        d->spares[d->spares_count++] = fd;
    }
}

// A volume may return between a failed open and the check of its mark, so only a second failure shows that a
// file is absent.
static enum rc open_name(struct disk_posix *d, const char *path, int flags, int *fd)
{
    enum rc rc = RC_NO_FILE;
    for (int tries = 0; tries < 2 && rc == RC_NO_FILE; tries++) {
        *fd = fd_open(d, path, flags);
        rc = *fd >= 0 ? RC_OK : refuse_name(d, "open", path);
    }
    return rc;
}

static enum rc posix_open(struct disk *d, const char *path, int flags, struct disk_file **out)
{
    if ((flags & DISK_WRITE) && is_failed(posix(d))) {
        return RC_IO;
    }
    if (flags & DISK_CREATE) {
        TRY(check_mounted(posix(d), path));
    }
    int mode = flags & DISK_WRITE ? O_RDWR : O_RDONLY;
    mode |= flags & DISK_CREATE ? O_CREAT : 0;
    // O_NONBLOCK: opening somebody's FIFO must not wait for its other end.
    int fd;
    TRY(open_name(posix(d), path, mode | O_NONBLOCK, &fd));
    struct stat st;
    enum rc rc = fstat(fd, &st) == 0 ? RC_OK : refuse("stat", path);
    if (rc == RC_OK && !S_ISREG(st.st_mode)) {
        rc = RC_INACCESSIBLE;
        host_trouble_report_text(rc, "cannot open %s: it is not a regular file", path);
    }
    if (rc != RC_OK) {
        fd_close(posix(d), fd);
        return rc;
    }
    struct disk_file *f = mem_zalloc(sizeof(*f) + strlen(path) + 1);
    memcpy(f->path, path, strlen(path));
    f->disk = posix(d);
    f->fd = fd;
    *out = f;
    return RC_OK;
}

static void posix_close_file(struct disk_file *f)
{
    fd_close(f->disk, f->fd);
    free(f);
}

static enum rc allocate_blocks(struct disk_file *f, uint64_t bytes)
{
    int rc;
    do {
        rc = fallocate(f->fd, 0, 0, (off_t)bytes);
    } while (rc != 0 && errno == EINTR);
    if (rc == 0) {
        return RC_OK;
    }
    if (errno != EOPNOTSUPP && errno != ENOSYS) {
        return refuse("allocate", f->path);
    }
    // The emulation in the C library writes a byte per block; whole chunks are quicker.
    f->needs_fsync = true;
    errno = file_space_fill(f->fd, bytes);
    return errno == 0 ? RC_OK : fail(f->disk, HOST_CALL_WRITE, "allocate", f->path);
}

static enum rc set_size(struct disk_file *f, uint64_t bytes)
{
    int rc;
    do {
        rc = ftruncate(f->fd, (off_t)bytes);
    } while (rc != 0 && errno == EINTR);
    return rc == 0 ? RC_OK : fail(f->disk, HOST_CALL_WRITE, "truncate", f->path);
}

static enum rc posix_allocate(struct disk_file *f, uint64_t bytes)
{
    if (is_failed(f->disk)) {
        return RC_IO;
    }
    struct stat st;
    if (fstat(f->fd, &st) != 0) {
        return refuse("stat", f->path);
    }
    // A sparse copy of a file has its size without its blocks.
    const uint64_t present = min_u64((uint64_t)st.st_size, (uint64_t)st.st_blocks * STAT_BLOCK_BYTES);
    if (present >= bytes) {
        return RC_OK;
    }
    // Asked first, so that a try in vain does not take what is left from others for as long as it lasts.
    struct statvfs v;
    if (fstatvfs(f->fd, &v) == 0 && bytes - present > (uint64_t)v.f_bavail * v.f_frsize) {
        return RC_NO_SPACE;
    }
    const enum rc rc = allocate_blocks(f, bytes);
    if (rc == RC_NO_SPACE) {
        TRY(set_size(f, (uint64_t)st.st_size));
    }
    return rc;
}

// What is allocated but was never written counts as a hole (lseek(2)), reliably so on these; it is then written in place.
static bool writes_in_place(int fd)
{
    enum { EXT4 = 0xef53, XFS = 0x58465342 };
    struct statfs v;
    return fstatfs(fd, &v) == 0 && (v.f_type == EXT4 || v.f_type == XFS);
}

// A call that also waited would take a write error away from the next sync.
static void posix_write_back(struct disk_file *f, uint64_t offset, uint64_t len)
{
    (void)sync_file_range(f->fd, (off_t)offset, (off_t)len, SYNC_FILE_RANGE_WRITE);
}

static enum rc posix_fill(struct disk_file *f, uint64_t from, uint64_t to, uint64_t bytes, uint64_t *next)
{
    struct stat st;
    *next = UINT64_MAX;
    if (is_failed(f->disk)) {
        return RC_IO;
    }
    if (fstat(f->fd, &st) != 0) {
        return refuse("stat", f->path);
    }
    to = (uint64_t)st.st_size < to ? (uint64_t)st.st_size : to;
    const off_t hole = f->needs_fsync || from >= to || !writes_in_place(f->fd) ? -1 : lseek(f->fd, (off_t)from, SEEK_HOLE);
    if (hole < (off_t)from || (uint64_t)hole >= to) {
        return RC_OK;
    }
    const off_t data = lseek(f->fd, hole, SEEK_DATA);
    if (data < 0 && errno != ENXIO) {
        return RC_OK;  // Where the hole ends is not known.
    }
    to = data >= 0 && (uint64_t)data < to ? (uint64_t)data : to;
    to = to - (uint64_t)hole < bytes ? to : (uint64_t)hole + bytes;
    errno = file_space_write_zeros(f->fd, (uint64_t)hole, to);
    if (errno != 0) {
        return fail(f->disk, HOST_CALL_WRITE, "write", f->path);
    }
    // Begun at once, for the kernel would bring it all together later, and a batch would wait behind it.
    posix_write_back(f, (uint64_t)hole, to - (uint64_t)hole);
    *next = to;
    return RC_OK;
}

// Moves past `done` bytes. Works on the caller's copy of the vectors.
static void iov_advance(struct iovec **iov, int *count, size_t done)
{
    while (*count > 0 && done >= (*iov)->iov_len) {
        done -= (*iov)->iov_len;
        *iov += 1;
        *count -= 1;
    }
    if (*count > 0) {
        (*iov)->iov_base = (uint8_t *)(*iov)->iov_base + done;
        (*iov)->iov_len -= done;
    }
}

static enum rc write_some(struct disk_file *f, struct iovec *iov, int count, uint64_t *offset)
{
    while (count > 0) {
        ssize_t done = pwritev(f->fd, iov, count, (off_t)*offset);
        if (done < 0 && errno == EINTR) {
            continue;
        }
        if (done < 0) {
            return fail(f->disk, HOST_CALL_WRITE, "write", f->path);
        }
        if (done == 0) {
            errno = EIO;
            return fail(f->disk, HOST_CALL_WRITE, "write", f->path);
        }
        *offset += (uint64_t)done;
        iov_advance(&iov, &count, (size_t)done);
    }
    return RC_OK;
}

// Linux caches a file in pieces as large as the writes that made them, up to 2 MiB, and a write and its sync go through
// all blocks of each piece that they touch. Small batches in a WAL file that was once written by large ones would take
// more CPU time. So what is cached just ahead of small, consecutive writes is dropped. Only whole pages are written
// there, so nothing has to be read back.
static void uncache_ahead(struct disk_file *f, uint64_t offset, uint64_t len)
{
    const bool goes_on = offset == f->written_to && offset != 0;
    f->written_to = offset + len;
    f->has_partial_pages |= offset % PAGE_BYTES != 0 || len % PAGE_BYTES != 0;
    if (!goes_on || f->has_partial_pages || len > SMALL_WRITE_BYTES) {
        return;
    }
    const uint64_t next = (f->written_to / FOLIO_BYTES + 1) * FOLIO_BYTES;
    if (f->uncached_to <= next) {
        (void)posix_fadvise(f->fd, (off_t)next, FOLIO_BYTES, POSIX_FADV_DONTNEED);  // Only a hint.
        f->uncached_to = next + FOLIO_BYTES;
    }
}

static enum rc posix_writev(struct disk_file *f, const struct iovec *iov, int count, uint64_t offset)
{
    if (is_failed(f->disk)) {
        return RC_IO;
    }
    const uint64_t begin = offset;
    struct iovec part[IOV_MAX];  // 16 KiB; the caller's vectors stay as they are after a short write.
    while (count > 0) {
        int n = count < IOV_MAX ? count : IOV_MAX;
        memcpy(part, iov, (size_t)n * sizeof(*iov));
        // Vectors of length zero would look like the end in iov_advance only if all were; skip them there.
        size_t bytes = 0;
        for (int i = 0; i < n; i++) {
            bytes += part[i].iov_len;
        }
        if (bytes > 0) {
            TRY(write_some(f, part, n, &offset));
        }
        iov += n;
        count -= n;
    }
    uncache_ahead(f, begin, offset - begin);
    return RC_OK;
}

// The flag is set for this one write, so that the file needs no second descriptor. Linux answers EINVAL if the file
// system has no direct writes, or wants a larger alignment. Nothing has been promised or damaged then.
static enum rc posix_write_direct(struct disk_file *f, struct span bytes, uint64_t offset)
{
    if (is_failed(f->disk)) {
        return RC_IO;
    }
    if (fcntl(f->fd, F_SETFL, O_DIRECT) != 0) {
        return RC_UNSUPPORTED;
    }
    ssize_t done;
    do {
        done = pwrite(f->fd, bytes.ptr, bytes.len, (off_t)offset);
    } while (done < 0 && errno == EINTR);
    const bool is_refused = done < 0 && (errno == EINVAL || errno == EOPNOTSUPP);
    const enum rc rc = done >= 0 ? RC_OK : is_refused ? RC_UNSUPPORTED : fail(f->disk, HOST_CALL_WRITE, "write", f->path);
    if (fcntl(f->fd, F_SETFL, 0) != 0) {
        return fail(f->disk, HOST_CALL_WRITE, "write", f->path);
    }
    TRY(rc);
    // What a short write has left may not be aligned.
    const struct iovec rest = {.iov_base = (void *)(bytes.ptr + done), .iov_len = bytes.len - (size_t)done};
    return rest.iov_len == 0 ? RC_OK : posix_writev(f, &rest, 1, offset + (uint64_t)done);
}

static int fsync_uninterrupted(int fd)
{
    int rc;
    do {
        rc = fsync(fd);
    } while (rc != 0 && errno == EINTR);
    return rc;
}

static enum rc posix_sync(struct disk_file *f)
{
    if (is_failed(f->disk)) {
        return RC_IO;
    }
    int rc;
    do {
        rc = f->needs_fsync ? fsync(f->fd) : fdatasync(f->fd);
    } while (rc != 0 && errno == EINTR);
    return rc == 0 ? RC_OK : fail(f->disk, HOST_CALL_SYNC, "sync", f->path);
}

static enum rc posix_read(struct disk_file *f, uint64_t offset, void *to, size_t len, size_t *got)
{
    *got = 0;
    while (*got < len) {
        ssize_t n = pread(f->fd, (uint8_t *)to + *got, len - *got, (off_t)(offset + *got));
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n < 0) {
            return refuse("read", f->path);
        }
        if (n == 0) {
            break;
        }
        *got += (size_t)n;
    }
    return RC_OK;
}

// Whatever a direct read leaves, for any reason, is read in the usual way, which also reports the errors.
static enum rc posix_read_direct(struct disk_file *f, uint64_t offset, void *to, size_t len, size_t *got)
{
    size_t direct = 0;
    if (file_cache_lacks(f->fd, offset, len) && fcntl(f->fd, F_SETFL, O_DIRECT) == 0) {
        const ssize_t n = pread(f->fd, to, len, (off_t)offset);
        direct = n > 0 ? (size_t)n : 0;
        if (fcntl(f->fd, F_SETFL, 0) != 0) {
            return refuse("read", f->path);
        }
    }
    const enum rc rc = posix_read(f, offset + direct, (uint8_t *)to + direct, len - direct, got);
    *got += direct;
    return rc;
}

// Of one hint Linux serves the first part, as long as what the device reads ahead by itself or takes in one request, and
// drops the rest without a word (man 2 readahead; 128 KiB by default).
static void posix_will_read(struct disk_file *f, uint64_t offset, uint64_t len)
{
    for (uint64_t at = 0; at < len; at += HINT_BYTES) {
        const uint64_t n = len - at < HINT_BYTES ? len - at : HINT_BYTES;
        (void)posix_fadvise(f->fd, (off_t)(offset + at), (off_t)n, POSIX_FADV_WILLNEED);
    }
}

static void posix_uncache(struct disk *d, const char *path)
{
    const int fd = fd_open(posix(d), path, O_RDONLY | O_NONBLOCK);
    if (fd >= 0) {
        (void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
        fd_close(posix(d), fd);
    }
}

static void posix_uncache_range(struct disk_file *f, uint64_t offset, uint64_t len)
{
    (void)posix_fadvise(f->fd, (off_t)offset, (off_t)len, POSIX_FADV_DONTNEED);  // Only a hint.
}

static enum rc posix_size(struct disk_file *f, uint64_t *out)
{
    struct stat st;
    if (fstat(f->fd, &st) != 0) {
        return refuse("stat", f->path);
    }
    *out = (uint64_t)st.st_size;
    return RC_OK;
}

static enum rc posix_truncate(struct disk_file *f, uint64_t bytes)
{
    if (is_failed(f->disk)) {
        return RC_IO;
    }
    f->needs_fsync = true;
    return set_size(f, bytes);
}

static enum rc posix_rename(struct disk *d, const char *from, const char *to)
{
    if (is_failed(posix(d))) {
        return RC_IO;
    }
    int root = posix(d)->root_fd;
    return renameat(root, from, root, to) == 0 ? RC_OK : refuse_name(posix(d), "rename", from);
}

static enum rc posix_unlink(struct disk *d, const char *path)
{
    if (is_failed(posix(d))) {
        return RC_IO;
    }
    return unlinkat(posix(d)->root_fd, path, 0) == 0 ? RC_OK : refuse_name(posix(d), "remove", path);
}

static enum rc posix_count_names(struct disk *d, const char *path, uint32_t *out)
{
    struct stat st;
    if (fstatat(posix(d)->root_fd, path, &st, 0) != 0) {
        return refuse_name(posix(d), "stat", path);
    }
    *out = (uint32_t)st.st_nlink;
    return RC_OK;
}

// The count of names is what keeps a file from being overwritten, so a file system that does not report the new one
// is not used for links. Without a journal, the count lasts only once the file itself is synced.
static enum rc link_confirm(struct disk_posix *d, const char *path)
{
    const int fd = fd_open(d, path, O_RDONLY);
    if (fd < 0) {
        return refuse("open", path);
    }
    enum rc rc = fsync_uninterrupted(fd) == 0 ? RC_OK : fail(d, HOST_CALL_SYNC, "sync", path);
    fd_close(d, fd);
    uint32_t names = 0;
    if (rc == RC_OK) {
        rc = posix_count_names(&d->base, path, &names);
    }
    return rc == RC_OK && names < 2 ? RC_UNSUPPORTED : rc;
}

static enum rc posix_link(struct disk *d, const char *from, const char *to)
{
    if (is_failed(posix(d))) {
        return RC_IO;
    }
    TRY(check_mounted(posix(d), to));
    const int root = posix(d)->root_fd;
    if (linkat(root, from, root, to, 0) != 0) {
        const bool is_unsupported = errno == EXDEV || errno == EPERM || errno == EOPNOTSUPP || errno == ENOSYS;
        return is_unsupported ? RC_UNSUPPORTED : refuse("link", to);
    }
    const enum rc rc = link_confirm(posix(d), from);
    if (rc != RC_OK) {
        (void)unlinkat(root, to, 0);  // If it stays, nothing refers to it.
    }
    return rc;
}

static enum rc posix_make_dir(struct disk *d, const char *path)
{
    if (is_failed(posix(d))) {
        return RC_IO;
    }
    TRY(check_mounted(posix(d), path));
    return mkdirat(posix(d)->root_fd, path, 0750) == 0 || errno == EEXIST ? RC_OK : refuse_name(posix(d), "create", path);
}

static enum rc posix_sync_dir(struct disk *d, const char *path)
{
    if (is_failed(posix(d))) {
        return RC_IO;
    }
    int fd;
    TRY(open_name(posix(d), path, O_RDONLY | O_DIRECTORY, &fd));
    const int rc = fsync_uninterrupted(fd);
    enum rc result = RC_OK;
    if (rc != 0) {
        (void)fail(posix(d), HOST_CALL_SYNC, "sync", path);
        disk_fail(d);
        result = RC_IO;
    }
    fd_close(posix(d), fd);
    return result;
}

static int name_compare(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

static enum rc posix_list(struct disk *d, const char *path, void (*each)(void *ctx, const char *name), void *ctx)
{
    int fd;
    TRY(open_name(posix(d), path, O_RDONLY | O_DIRECTORY, &fd));
    DIR *dir = fdopendir(fd);
    if (dir == NULL) {
        const enum rc rc = refuse("list", path);
        fd_close(posix(d), fd);
        return rc;
    }
    char **names = NULL;
    size_t count = 0, cap = 0;
    errno = 0;
    for (struct dirent *e; (e = readdir(dir)) != NULL; errno = 0) {
        struct stat st;
        const bool is_found = fstatat(dirfd(dir), e->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0;
        if (!is_found && errno != ENOENT) {
            break;  // A file that is left out would be taken for lost.
        }
        if (!is_found || !S_ISREG(st.st_mode)) {
            continue;  // Directories, FIFOs, links: not ours (CR-11).
        }
        if (count == cap) {
            cap = cap == 0 ? 64 : cap * 2;
            names = mem_realloc(names, cap * sizeof(*names));
        }
        names[count++] = mem_strndup(e->d_name, strlen(e->d_name));
    }
    enum rc rc = errno == 0 ? RC_OK : refuse("list", path);
    closedir(dir);
    if (count > 0) {
        qsort(names, count, sizeof(*names), name_compare);
    }
    for (size_t i = 0; i < count; i++) {
        if (rc == RC_OK) {
            each(ctx, names[i]);
        }
        free(names[i]);
    }
    free(names);
    return rc;
}

static void posix_mark_failed(struct disk *d, const char *reason)
{
    // Beside the table on purpose: `failed` refuses everything there.
    int fd = fd_open(posix(d), "store.failed", O_WRONLY | O_CREAT | O_TRUNC);
    if (fd < 0) {
        return;
    }
    ssize_t n = write(fd, reason, strlen(reason));
    (void)n;  // Best effort: an empty mark says enough.
    (void)fsync_uninterrupted(fd);
    fd_close(posix(d), fd);
}

// A new directory survives a power cut only once its parent is synced. A parent that may be searched but not
// read cannot be opened for that, so then its whole file system is synced.
static enum rc sync_parent(const char *path)
{
    const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return refuse("open", path);
    }
    const int parent = openat(fd, "..", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    const enum rc rc = (parent >= 0 ? fsync_uninterrupted(parent) : syncfs(fd)) == 0 ? RC_OK : refuse("sync the parent of", path);
    if (parent >= 0) {
        close(parent);
    }
    close(fd);
    return rc;
}

static enum rc make_root(const char *root)
{
    char path[PATH_MAX];
    size_t len = strlen(root);
    if (len == 0 || len >= sizeof(path)) {
        return RC_INVALID;
    }
    memcpy(path, root, len + 1);
    for (size_t i = 1; i <= len; i++) {
        if (path[i] != '/' && path[i] != '\0') {
            continue;
        }
        char kept = path[i];
        path[i] = '\0';
        if (mkdir(path, 0750) == 0) {
            TRY(sync_parent(path));
        } else if (errno != EEXIST) {
            return refuse("create", path);
        }
        path[i] = kept;
    }
    return RC_OK;
}

// One process a data directory (CR-20). The kernel lets go of the lock when the process ends, however it ends.
static enum rc root_lock(struct disk_posix *d, const char *root)
{
    d->lock_fd = openat(d->root_fd, "LOCK", O_RDWR | O_CREAT | O_CLOEXEC, 0640);
    if (d->lock_fd < 0) {
        return refuse_name(d, "open", "LOCK");
    }
    if (flock(d->lock_fd, LOCK_EX | LOCK_NB) == 0) {
        return RC_OK;
    }
    if (errno != EWOULDBLOCK) {
        return refuse("lock", root);
    }
    log_error("disk: %s is in use by another process", root);
    return RC_BUSY;
}

enum rc disk_posix_open(const char *root, struct disk **out)
{
    TRY(make_root(root));
    struct disk_posix *d = mem_zalloc(sizeof(*d));
    d->base = (struct disk){
        .open = posix_open,
        .close = posix_close_file,
        .allocate = posix_allocate,
        .writev = posix_writev,
        .write_direct = posix_write_direct,
        .sync = posix_sync,
        .read = posix_read,
        .read_direct = posix_read_direct,
        .will_read = posix_will_read,
        .uncache = posix_uncache,
        .uncache_range = posix_uncache_range,
        .write_back = posix_write_back,
        .fill = posix_fill,
        .size = posix_size,
        .truncate = posix_truncate,
        .rename = posix_rename,
        .unlink = posix_unlink,
        .link = posix_link,
        .count_names = posix_count_names,
        .make_dir = posix_make_dir,
        .sync_dir = posix_sync_dir,
        .list = posix_list,
        .mark_failed = posix_mark_failed,
    };
    d->lock_fd = -1;
    pthread_mutex_init(&d->mutex, NULL);
    d->root_fd = open(root, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    enum rc rc = d->root_fd < 0 ? refuse("open", root) : root_lock(d, root);
    if (rc != RC_OK) {
        disk_posix_close(&d->base);
        return rc;
    }
    spares_take(d);
    *out = &d->base;
    return RC_OK;
}

void disk_posix_close(struct disk *disk)
{
    struct disk_posix *d = posix(disk);
    if (d->lock_fd >= 0) {
        close(d->lock_fd);
    }
    if (d->root_fd >= 0) {
        close(d->root_fd);
    }
    while (d->spares_count > 0) {
        close(d->spares[--d->spares_count]);
    }
    pthread_mutex_destroy(&d->mutex);
    free(d);
}
