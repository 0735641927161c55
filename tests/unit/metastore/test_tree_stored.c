// SPDX-License-Identifier: Apache-2.0
// A store that opens after damage must also be safe to write to.
// links: metastore node/base proto consensus consensus/raft consensus/solo gen
#include "meta_fixture.h"
#include "metastore/tree_stored.h"
#include "node/base/env.h"
#include "node/base/log.h"
#include "tests/unit/suite.h"
#include "tests/untracked.h"
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>

enum { MAP_BYTES = 16 << 20, NAMES = 60, FILE_BYTES_MAX = 2 << 20 };

// The file calls below are counted, and those from `first` to `last` fail.
static struct failures {
    int error;
    uint32_t count, first, last;
} failures;

UNTRACKED static bool fails(void)
{
    failures.count++;
    if (failures.count < failures.first || failures.count > failures.last) {
        return false;
    }
    errno = failures.error;
    return true;
}

int open(const char *file, int oflag, ...)
{
    return fails() ? -1 : openat(AT_FDCWD, file, oflag, 0600);
}

// ThreadSanitizer calls this for the folder of its reports, before it can track anything.
UNTRACKED int mkdir(const char *path, mode_t mode)
{
    return fails() ? -1 : mkdirat(AT_FDCWD, path, mode);
}

int rename(const char *old, const char *new)
{
    return fails() ? -1 : renameat(AT_FDCWD, old, AT_FDCWD, new);
}

ssize_t pread(int fd, void *buf, size_t nbytes, off_t offset)
{
    return fails() ? -1 : syscall(SYS_pread64, fd, buf, nbytes, offset);
}

ssize_t pwrite(int fd, const void *buf, size_t n, off_t offset)
{
    return fails() ? -1 : syscall(SYS_pwrite64, fd, buf, n, offset);
}

ssize_t writev(int fd, const struct iovec *iovec, int count)
{
    return fd > STDERR_FILENO && fails() ? -1 : syscall(SYS_writev, fd, iovec, count);
}

static int allocate_or_fail(int fd, uint64_t bytes)
{
    return fails() ? errno : 0;
}

// Thousands of stores are written here, and none has to survive a crash.
int fsync(int fd)
{
    return fails() ? -1 : 0;
}

int fdatasync(int fildes)
{
    return fsync(fildes);
}

static enum rc open_bench(struct bench *b, const char *dir)
{
    *b = (struct bench){.stamp_ms = 1000};
    TRY(tree_open_stored(&b->tree, dir, MAP_BYTES));
    b->kv = b->tree.kv;
    b->index = b->tree.meta.applied_index;
    return RC_OK;
}

// Puts and deletes entries in one transaction. Some are too large for a page.
static void change(struct bench *b, struct rng *rng, uint32_t names, uint32_t count)
{
    static char payload[9000];
    memset(payload, 'p', sizeof(payload) - 1);
    for (uint32_t i = 0; i < count; i++) {
        char name[32];
        snprintf(name, sizeof(name), "queue-%u", (unsigned)rng_below(rng, names));
        const size_t bytes = rng_below(rng, rng_below(rng, 20) == 0 ? sizeof(payload) : 200);
        if (rng_below(rng, 4) == 0) {
            const enum rc rc = bench_delete(b, name, META_IF_ANY);
            HOT(rc == RC_OK || rc == RC_NOT_FOUND);
        } else {
            HOT(bench_put(b, name, payload + sizeof(payload) - 1 - bytes, META_IF_ANY) == RC_OK);
        }
    }
    HOT(tree_commit(&b->tree) == RC_OK);
}

static int open_below(const char *dir, const char *name, int flags)
{
    char path[512];
    snprintf(path, sizeof(path), "%s/%s", dir, name);
    return open(path, flags | O_CLOEXEC, 0600);
}

static bool was_copied(const char *dir)
{
    char path[512];
    snprintf(path, sizeof(path), "%s/gen-1", dir);
    return access(path, F_OK) != 0;
}

static char *store_of(struct span file)
{
    char *dir = temp_dir();
    kv_close(back_create(BACK_LMDB, dir));
    const int fd = open_below(dir, "gen-1/data.mdb", O_WRONLY);
    HOT(write(fd, file.ptr, file.len) == (ssize_t)file.len);
    close(fd);
    return dir;
}

enum outcome { HARMLESS, COPIED, REFUSED, OUTCOMES };

// Damage to the newer meta page may bring back the transaction before, as a crash does.
static enum outcome use_store(struct span file, const uint64_t last_digests[2], struct rng *rng)
{
    char *dir = store_of(file);
    struct bench b;
    const enum rc rc = open_bench(&b, dir);
    if (rc != RC_OK) {
        ck_assert_int_eq(rc, RC_CORRUPT);
        temp_remove(dir);
        return REFUSED;
    }
    HOT(tree_digest(&b.tree) == last_digests[0] || tree_digest(&b.tree) == last_digests[1]);
    for (int i = 0; i < 4; i++) {
        change(&b, rng, NAMES, 8);
    }
    const uint64_t digest = tree_digest(&b.tree);
    bench_close(&b);
    HOT(open_bench(&b, dir) == RC_OK);
    HOT(tree_digest(&b.tree) == digest && tree_check(&b.tree) == RC_OK);
    bench_close(&b);
    const enum outcome outcome = was_copied(dir) ? COPIED : HARMLESS;
    temp_remove(dir);
    return outcome;
}

// A page begins with its header and is filled from its end, so short lists of free pages are found there.
static size_t choose_byte(struct rng *rng, size_t file_bytes)
{
    const size_t page_bytes = (size_t)sysconf(_SC_PAGESIZE);
    const size_t page = rng_below(rng, file_bytes / page_bytes);
    switch (rng_below(rng, 4)) {
    case 0:
        return page % 2 * page_bytes + rng_below(rng, 152);
    case 1:
        return page * page_bytes + rng_below(rng, 20);
    default:
        return (page + 1) * page_bytes - 1 - rng_below(rng, 200);
    }
}

START_TEST(a_store_that_opens_with_a_flipped_bit_keeps_all_later_changes)
{
    static uint8_t file[FILE_BYTES_MAX];
    kv_lmdb_stop_waiting();
    struct rng rng;
    rng_seed(&rng, (uint64_t)_i);
    char *dir = temp_dir();
    struct bench b;
    bench_open(&b, back_create(BACK_LMDB, dir));
    uint64_t last_digests[2];
    for (int i = 0; i < 3 + _i % 2; i++) {
        change(&b, &rng, NAMES, 20);
        last_digests[i % 2] = tree_digest(&b.tree);
    }
    bench_close(&b);
    const int fd = open_below(dir, "gen-1/data.mdb", O_RDONLY);
    const ssize_t bytes = read(fd, file, sizeof(file));
    ck_assert(bytes > 0 && bytes < FILE_BYTES_MAX);
    close(fd);
    temp_remove(dir);
    uint32_t counts[OUTCOMES] = {0};
    for (int round = 0; round < 300; round++) {
        const size_t at = choose_byte(&rng, (size_t)bytes);
        const uint8_t bit = (uint8_t)(1U << rng_below(&rng, 8));
        file[at] ^= bit;
        counts[use_store(span_of(file, (size_t)bytes), last_digests, &rng)]++;
        file[at] ^= bit;
    }
    ck_assert(counts[HARMLESS] > 0 && counts[COPIED] > 0 && counts[REFUSED] > 0);
}
END_TEST

// Returns a store whose tree of free pages begins at the root of its tables.
static char *store_with_wrong_free_root(void)
{
    enum { FREE_ROOT_AT = 80, TABLES_ROOT_AT = 128 };
    struct rng rng;
    rng_seed(&rng, 1);
    char *dir = temp_dir();
    struct bench b;
    bench_open(&b, back_create(BACK_LMDB, dir));
    change(&b, &rng, NAMES, 20);
    bench_close(&b);
    const int fd = open_below(dir, "gen-1/data.mdb", O_RDWR);
    size_t root;  // The second transaction has written the first meta page.
    ck_assert_int_eq(pread(fd, &root, sizeof(root), TABLES_ROOT_AT), sizeof(root));
    ck_assert_int_eq(pwrite(fd, &root, sizeof(root), FREE_ROOT_AT), sizeof(root));
    close(fd);
    return dir;
}

START_TEST(a_wrong_root_of_the_free_pages_loses_no_rows)
{
    char *dir = store_with_wrong_free_root();
    struct bench b;
    ck_assert_int_eq(open_bench(&b, dir), RC_OK);
    ck_assert_uint_eq(b.index, 20);
    ck_assert(was_copied(dir));
    bench_close(&b);
    temp_remove(dir);
}
END_TEST

START_TEST(an_interrupted_copy_gives_its_room_to_the_next)
{
    char *dir = store_with_wrong_free_root();
    struct kv *kv;
    ck_assert_int_eq(kv_lmdb_create(dir, MAP_BYTES, &kv), RC_OK);
    kv_close(kv);
    ck_assert_int_eq(kv_lmdb_open(dir, MAP_BYTES, &kv), RC_OK);
    ck_assert_int_eq(open_below(dir, "gen-2", O_RDONLY), -1);
    kv_close(kv);
    temp_remove(dir);
}
END_TEST

static size_t count_files(const char *dir)
{
    char pattern[512];
    snprintf(pattern, sizeof(pattern), "%s/*", dir);
    glob_t found;
    ck_assert_int_eq(glob(pattern, 0, NULL, &found), 0);
    const size_t count = found.gl_pathc;
    globfree(&found);
    return count;
}

static bool is_copy_published(const char *dir)
{
    const int fd = open_below(dir, "CURRENT", O_RDONLY);
    char digit;
    ck_assert_int_eq(read(fd, &digit, 1), 1);
    close(fd);
    return digit != '1';
}

// Returns the number of file calls. The caller of tree_open_stored gives up a store that is damaged or
// absent.
static uint32_t repair_with(struct failures planned)
{
    char *dir = store_with_wrong_free_root();
    struct bench b;
    failures = planned;
    const enum rc rc = open_bench(&b, dir);
    const uint32_t calls = failures.count;
    failures = (struct failures){0};
    ck_assert_msg(rc != RC_CORRUPT && rc != RC_NO_FILE, "call %u gives up the store", planned.first);
    if (rc == RC_OK) {
        bench_close(&b);
    }
    // If the last sync has failed, a crash may still bring back the original.
    const bool needs_both = rc != RC_OK && is_copy_published(dir);
    ck_assert_msg(count_files(dir) == (needs_both ? 3 : 2), "call %u leaves the wrong files", planned.first);
    ck_assert_int_eq(open_bench(&b, dir), RC_OK);
    ck_assert_uint_eq(b.index, 20);
    ck_assert_int_eq(tree_check(&b.tree), RC_OK);
    ck_assert(was_copied(dir));
    ck_assert_uint_eq(count_files(dir), 2);
    bench_close(&b);
    temp_remove(dir);
    return calls;
}

static void discard_line(void *ctx, enum log_level level, const char *line)
{
}

START_TEST(a_repair_that_fails_returns_and_can_be_repeated)
{
    static const int errors[] = {ENOSPC, EIO, EMFILE, EACCES, EFBIG, ENOMEM};
    log_set_sink(discard_line, NULL);
    kv_lmdb_set_allocate(allocate_or_fail);
    const uint32_t calls = repair_with((struct failures){0});
    ck_assert_uint_gt(calls, 30);
    for (uint32_t first = 1; first <= calls; first++) {
        repair_with(
            (struct failures){.error = errors[_i / 2], .first = first, .last = _i % 2 ? UINT32_MAX : first});
    }
}
END_TEST

// A rebuilt store may be published while a snapshot is arriving.
START_TEST(publishing_leaves_a_later_generation_alone)
{
    char *dir = temp_dir();
    struct kv *rebuilt, *incoming;
    ck_assert_int_eq(kv_lmdb_create(dir, MAP_BYTES, &rebuilt), RC_OK);
    ck_assert_int_eq(kv_lmdb_create(dir, MAP_BYTES, &incoming), RC_OK);
    ck_assert_int_eq(kv_publish(rebuilt), RC_OK);
    ck_assert_int_eq(kv_publish(incoming), RC_OK);
    ck_assert_uint_eq(count_files(dir), 2);
    kv_close(rebuilt);
    kv_close(incoming);
    temp_remove(dir);
}
END_TEST

// A reader keeps pages from being used again, which makes the lists of free pages many and long.
START_TEST(an_intact_store_is_never_copied)
{
    struct rng rng;
    rng_seed(&rng, (uint64_t)_i);
    char *dir = temp_dir();
    struct bench b;
    bench_open(&b, back_create(BACK_LMDB, dir));
    for (int round = 0; round < 12; round++) {
        struct kv_txn *reader;
        ck_assert_int_eq(kv_begin(b.kv, false, &reader), RC_OK);
        for (int i = 0; i < round; i++) {
            change(&b, &rng, 5000, (uint32_t)rng_below(&rng, i == 5 ? 3000 : 50));
        }
        kv_abort(reader);
        change(&b, &rng, 5000, 100);
        bench_close(&b);
        ck_assert_int_eq(open_bench(&b, dir), RC_OK);
        ck_assert(!was_copied(dir));
    }
    bench_close(&b);
    temp_remove(dir);
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("stored");
    tcase_set_timeout(t, 120);
    // Seed 10 turns the root into an earlier one.
    tcase_add_loop_test(t, a_store_that_opens_with_a_flipped_bit_keeps_all_later_changes, 8, 12);
    tcase_add_test(t, a_wrong_root_of_the_free_pages_loses_no_rows);
    tcase_add_test(t, an_interrupted_copy_gives_its_room_to_the_next);
    tcase_add_loop_test(t, a_repair_that_fails_returns_and_can_be_repeated, 0, 12);
    tcase_add_test(t, publishing_leaves_a_later_generation_alone);
    tcase_add_loop_test(t, an_intact_store_is_never_copied, 0, 2);
    return suite_run("tree_stored", t);
}
