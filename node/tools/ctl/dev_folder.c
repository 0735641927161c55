// SPDX-License-Identifier: Apache-2.0
// $TMPDIR is shared with other users, who can make anything there under any free name. So no name is fixed,
// a folder counts only if this user owns it and nobody else may enter it, and all that is read or removed is
// reached from the descriptor on which that was checked.
//
// A node runs for as long as it holds the exclusive lock on its record. The record gets its name when it is
// whole and locked, and is removed last. A folder without one is not touched, whatever it is called, and
// neither is one that the user has renamed or copied.
#include "node/tools/ctl/dev_folder.h"
#include "node/base/mem.h"
#include "node/mgmt/json.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define FOLDER_PREFIX "warren-dev-"
#define RECORD_FILE "dev-node.json"
#define READY_FILE "ready"

enum {
    DEPTH_MAX = 16,  // Far more than a data directory has. Deeper folders stay.
    PASSES_MAX = 4,  // A node that is ended in a hurry may still create files.
    FOLDER_FLAGS = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC,
};

static const char *parent_folder(void)
{
    const char *named = getenv("TMPDIR");
    return named && named[0] != '\0' ? named : "/tmp";
}

// Returns -1 unless it is a private folder of this user.
static int open_own(const char *folder)
{
    struct stat st;
    const int fd = open(folder, FOLDER_FLAGS);
    if (fd >= 0 && (fstat(fd, &st) != 0 || st.st_uid != geteuid() || (st.st_mode & (S_IRWXG | S_IRWXO)))) {
        close(fd);
        errno = EPERM;
        return -1;
    }
    return fd;
}

enum node_state { NODE_NONE, NODE_RUNS, NODE_HAS_ENDED };

static enum node_state state_of(int folder_fd)
{
    const int fd = openat(folder_fd, RECORD_FILE, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return NODE_NONE;
    }
    const int failure = flock(fd, LOCK_SH | LOCK_NB) == 0 ? 0 : errno;
    close(fd);
    if (failure == 0) {
        return NODE_HAS_ENDED;
    }
    return failure == EWOULDBLOCK ? NODE_RUNS : NODE_NONE;
}

// Gives NULL if there is none.
static json_t *read_record(int folder_fd)
{
    const int fd = openat(folder_fd, RECORD_FILE, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return NULL;
    }
    json_t *record = json_loadfd(fd, 0, NULL);
    close(fd);
    return record;
}

static bool has_first_name(const char *folder, int fd)
{
    json_t *record = read_record(fd);
    const bool has_it =
        span_equal(json_bytes(json_object_get(record, "folder_name")), span_str(strrchr(folder, '/') + 1));
    json_decref(record);
    return has_it;
}

typedef void folder_fn(void *ctx, const char *folder, int fd);

static int has_prefix(const struct dirent *entry)
{
    return span_starts_with(span_str(entry->d_name), FOLDER_PREFIX);
}

static void each_folder(enum node_state state, folder_fn *fn, void *ctx)
{
    struct dirent **entries;
    const int count = scandir(parent_folder(), &entries, has_prefix, alphasort);
    for (int i = 0; i < count; i++) {
        char folder[PATH_MAX];
        snprintf(folder, sizeof(folder), "%s/%s", parent_folder(), entries[i]->d_name);
        free(entries[i]);
        const int fd = open_own(folder);
        if (fd < 0) {
            continue;
        }
        if (state_of(fd) == state) {
            fn(ctx, folder, fd);
        }
        close(fd);
    }
    if (count >= 0) {
        free(entries);
    }
}

// ---- Creating ----

char *dev_folder_create(struct buf *error)
{
    char parent[PATH_MAX], folder[PATH_MAX + 32];
    if (realpath(parent_folder(), parent)) {
        snprintf(folder, sizeof(folder), "%s/" FOLDER_PREFIX "XXXXXX", parent);
        if (mkdtemp(folder)) {
            return mem_strndup(folder, strlen(folder));
        }
    }
    buf_printf(error, "cannot create a folder in %s: %s; name another place in TMPDIR", parent_folder(),
               strerror(errno));
    return NULL;
}

int dev_folder_claim(const char *folder, json_t *record, int *lock_fd)
{
    static const char partial[] = RECORD_FILE ".partial";
    const int at = open_own(folder);
    if (at < 0) {
        return errno;
    }
    const int fd = openat(at, partial, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    *lock_fd = fd;
    json_object_set_new(record, "folder_name", json_string(strrchr(folder, '/') + 1));
    char *text = json_dumps(record, JSON_COMPACT);
    errno = ENOSPC;  // For a short write.
    const bool is_claimed = fd >= 0 && write(fd, text, strlen(text)) == (ssize_t)strlen(text) &&
                            flock(fd, LOCK_EX) == 0 && renameat(at, partial, at, RECORD_FILE) == 0;
    const int failure = is_claimed ? 0 : errno;
    free(text);
    close(at);
    return failure;
}

int dev_folder_mark_ready(const char *folder)
{
    const int at = open_own(folder);
    if (at < 0) {
        return errno;
    }
    const int fd = openat(at, READY_FILE, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    const int failure = fd < 0 ? errno : 0;
    if (fd >= 0) {
        close(fd);
    }
    close(at);
    return failure;
}

// ---- Removing ----

// What the system call getdents64 gives. Unlike readdir, it allocates nothing.
struct kernel_entry {
    uint64_t inode, offset;
    uint16_t bytes;
    uint8_t type;
    char name[];
};

static bool remove_entries(int fd, uint32_t depth);

static bool remove_entry(int at, const char *name, uint32_t depth)
{
    if (unlinkat(at, name, 0) == 0 || errno == ENOENT) {
        return true;
    }
    const int fd = depth < DEPTH_MAX ? openat(at, name, FOLDER_FLAGS) : -1;
    if (fd >= 0) {
        remove_entries(fd, depth + 1);
        close(fd);
    }
    return unlinkat(at, name, AT_REMOVEDIR) == 0 || errno == ENOENT;
}

// Leaves the record. Returns whether everything else that it saw is gone.
static bool remove_entries(int fd, uint32_t depth)
{
    _Alignas(struct kernel_entry) char entries[2048];
    bool is_gone = lseek(fd, 0, SEEK_SET) == 0;
    for (long len; (len = syscall(SYS_getdents64, fd, entries, sizeof(entries))) > 0;) {
        for (long pos = 0; pos < len;) {
            const struct kernel_entry *e = (const void *)(entries + pos);
            const bool is_record = depth == 0 && strcmp(e->name, RECORD_FILE) == 0;
            if (!is_record && strcmp(e->name, ".") != 0 && strcmp(e->name, "..") != 0) {
                is_gone &= remove_entry(fd, e->name, depth);
            }
            pos += e->bytes;
        }
    }
    return is_gone;
}

static void remove_folder(const char *folder, int fd)
{
    for (int pass = 0; pass < PASSES_MAX; pass++) {
        if (remove_entries(fd, 0)) {
            unlinkat(fd, RECORD_FILE, 0);
            rmdir(folder);
            return;
        }
    }
}

void dev_folder_remove(const char *folder)
{
    const int fd = open_own(folder);
    if (fd >= 0) {
        remove_folder(folder, fd);
        close(fd);
    }
}

static void sweep_folder(void *ctx, const char *folder, int fd)
{
    (void)ctx;
    if (has_first_name(folder, fd)) {
        remove_folder(folder, fd);
    }
}

void dev_folders_sweep(void)
{
    each_folder(NODE_HAS_ENDED, sweep_folder, NULL);
}

bool dev_folders_contain(const char *path)
{
    char nearest[PATH_MAX], resolved[PATH_MAX];
    snprintf(nearest, sizeof(nearest), "%s", path);
    for (char *at = nearest; !realpath(at, resolved); at = dirname(at)) {
        if (strcmp(at, ".") == 0 || strcmp(at, "/") == 0) {
            return false;
        }
    }
    for (char *slash; (slash = strrchr(resolved, '/')); *slash = '\0') {
        const int fd =
            span_starts_with(span_str(slash + 1), FOLDER_PREFIX) ? open(resolved, FOLDER_FLAGS) : -1;
        const bool is_temporary = fd >= 0 && has_first_name(resolved, fd);
        if (fd >= 0) {
            close(fd);
        }
        if (is_temporary) {
            return true;
        }
    }
    return false;
}

// ---- Finding ----

static void add_record(void *records, const char *folder, int at)
{
    json_t *record = read_record(at);  // NULL if the node has just stopped.
    if (json_object_set_new(record, "folder", json_text(folder)) == 0) {
        json_array_append(records, record);
    }
    json_decref(record);
}

json_t *dev_folders_list(void)
{
    json_t *records = json_array();
    each_folder(NODE_RUNS, add_record, records);
    return records;
}

bool dev_folder_is_starting(const char *folder)
{
    const int fd = open_own(folder);
    if (fd < 0) {
        return false;
    }
    const bool is_starting = state_of(fd) == NODE_RUNS && faccessat(fd, READY_FILE, F_OK, 0) != 0;
    close(fd);
    return is_starting;
}
