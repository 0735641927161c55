// SPDX-License-Identifier: Apache-2.0
// A chunk log on a host that refuses calls for a while. Afterwards everything must be as without the errors.
// links: consensus/chunklog consensus/wal node/base tests/sim
#include "node/base/log.h"
#include "tests/unit/consensus/chunklog_fixture.h"

// ---- fixture ----

static struct {
    struct disk real;
    uint64_t calls;
    uint64_t first, count;  // The calls that fail.
    const char *only;       // If set, only the opening of paths that contain it counts.
} host;

static bool fails(const char *path)
{
    if (host.only != NULL && strstr(path, host.only) == NULL) {
        return false;
    }
    const uint64_t call = host.calls++;
    return call >= host.first && call - host.first < host.count;
}

static enum rc bad_open(struct disk *d, const char *path, int flags, struct disk_file **out)
{
    return fails(path) ? RC_EXHAUSTED : host.real.open(d, path, flags, out);
}

static enum rc bad_read(struct disk_file *f, uint64_t offset, void *to, size_t len, size_t *got)
{
    return fails("") ? RC_INACCESSIBLE : host.real.read(f, offset, to, len, got);
}

static enum rc bad_size(struct disk_file *f, uint64_t *out)
{
    return fails("") ? RC_INACCESSIBLE : host.real.size(f, out);
}

static enum rc bad_unlink(struct disk *d, const char *path)
{
    return fails("") ? RC_INACCESSIBLE : host.real.unlink(d, path);
}

static enum rc bad_make_dir(struct disk *d, const char *path)
{
    return fails("") ? RC_INACCESSIBLE : host.real.make_dir(d, path);
}

static enum rc bad_sync_dir(struct disk *d, const char *path)
{
    return fails("") ? RC_EXHAUSTED : host.real.sync_dir(d, path);
}

static enum rc bad_list(struct disk *d, const char *path, void (*each)(void *ctx, const char *name),
                        void *ctx)
{
    return fails("") ? RC_INACCESSIBLE : host.real.list(d, path, each, ctx);
}

static void fail_calls(uint64_t first, uint64_t count)
{
    host.calls = 0;
    host.first = first;
    host.count = count;
}

// Ten chunks in three segments, all covered by a checkpoint.
static void set_up_host(enum chunklog_sync sync, uint64_t seed)
{
    log_set_level(LOG_NONE);
    set_up(sync, seed);
    struct disk *d = sim_disk_base(fx.disk);
    memset(&host, 0, sizeof(host));
    host.real = *d;
    d->open = bad_open;
    d->read = bad_read;
    d->size = bad_size;
    d->unlink = bad_unlink;
    d->make_dir = bad_make_dir;
    d->sync_dir = bad_sync_dir;
    d->list = bad_list;
    commit_through(10, 1);
    pass_seconds(31);
}

// ---- helpers ----

static void wait_seconds(int seconds)
{
    for (int i = 0; i < seconds; i++) {
        pass_seconds(1);
    }
}

// Ends the errors after some retries. Returns whether a call has failed.
static bool heal(void)
{
    wait_seconds(3);
    const bool has_failed = host.calls > host.first;
    host.count = 0;
    wait_seconds(3);
    return has_failed;
}

// Runs `attempt` with each of its calls failing in turn: once, and for a while.
static void sweep(bool (*attempt)(uint64_t first, uint64_t count))
{
    static const uint64_t counts[] = {1, 2, UINT64_MAX};
    for (size_t i = 0; i < sizeof(counts) / sizeof(counts[0]); i++) {
        uint64_t first = 0;
        for (bool has_failed = true; has_failed; first++) {
            set_up_host(CHUNKLOG_SYNC_NONE, first);
            has_failed = attempt(first, counts[i]);
            tear_down();
        }
        ck_assert_uint_gt(first, 3);
    }
}

static void assert_holds(uint64_t base, uint64_t last)
{
    ck_assert_msg(fx.status->base.index == base && fx.status->last.index == last,
                  "after call %d has failed, the log has chunks %d to %d", (int)host.first,
                  (int)fx.status->base.index + 1, (int)fx.status->last.index);
}

static void damage(uint64_t index, uint64_t at)
{
    const uint64_t first = index - (index - 1) % 4;
    sim_disk_flip_bit(fx.disk, chunk_file_path(ID, first, CHUNK_FILE_SEGMENT).text,
                      SEGMENT_HEADER_BYTES + (index - first) * CHUNK_BYTES + at, 0);
}

// ---- tests ----

static bool start_sound(uint64_t first, uint64_t count)
{
    commit_through(14, 2);
    fail_calls(first, count);
    restart(false);
    const bool has_failed = heal();
    assert_holds(0, 14);
    assert_all_readable();
    return has_failed;
}

static bool start_sound_alone(uint64_t first, uint64_t count)
{
    fx.is_alone = true;
    return start_sound(first, count);
}

START_TEST(a_start_drops_no_chunk_that_it_could_not_read)
{
    sweep(start_sound);
    sweep(start_sound_alone);
}
END_TEST

static bool start_with_gap(uint64_t first, uint64_t count)
{
    fx.is_alone = true;
    damage(6, 0);
    damage(8, 0);
    sim_disk_cut(fx.disk, chunk_file_path(ID, 5, CHUNK_FILE_INDEX).text, 0, false);
    fail_calls(first, count);
    restart(false);
    const bool has_failed = heal();
    assert_holds(0, 10);
    ck_assert_int_eq(read_files(CHUNKLOG_READ_INDEX, 5), RC_OK);
    ck_assert_int_eq(read_files(CHUNKLOG_READ_INDEX, 7), RC_OK);
    return has_failed;
}

START_TEST(a_search_past_damage_skips_no_chunk_that_it_could_not_read)
{
    sweep(start_with_gap);
}
END_TEST

static bool start_with_damaged_end(uint64_t first, uint64_t count)
{
    commit_through(12, 1);
    damage(12, 100);
    fail_calls(first, count);
    restart(false);
    const bool has_failed = heal();
    assert_holds(0, 11);
    ck_assert(!fx.status->is_complete);
    return has_failed;
}

START_TEST(a_repeated_start_remembers_that_it_dropped_a_chunk)
{
    sweep(start_with_damaged_end);
}
END_TEST

static bool cut(uint64_t first, uint64_t count)
{
    append_through(18, 1);
    pass_seconds(31);
    fail_calls(first, count);
    chunklog_cut(fx.log, 13);
    const bool has_failed = heal();
    ck_assert(fx.status->is_complete);
    restart(true);
    assert_holds(0, 12);
    return has_failed;
}

START_TEST(a_repeated_cut_lasts)
{
    sweep(cut);
}
END_TEST

static bool read_and_give_up(uint64_t first, uint64_t count)
{
    fail_calls(first, count);
    ck_assert_int_ne(read_files(CHUNKLOG_READ_OFFSET, 55), RC_CORRUPT);
    ck_assert_int_ne(read_files(CHUNKLOG_READ_TIMESTAMP, 3000), RC_CORRUPT);
    ck_assert_int_ne(read_files(CHUNKLOG_READ_TRACKING, 0), RC_CORRUPT);
    chunklog_give_up(fx.log, 6);
    const bool has_failed = heal();
    ck_assert_int_eq(read_files(CHUNKLOG_READ_INDEX, 6), RC_OK);
    ck_assert_uint_eq(fx.first_read.entries, 1);
    return has_failed;
}

START_TEST(a_failed_read_is_no_damage)
{
    sweep(read_and_give_up);
}
END_TEST

static bool write_and_expire(uint64_t first, uint64_t count)
{
    fail_calls(first, count);
    chunklog_expire_before(fx.log, chunklog_retention_point(fx.log, UINT64_MAX, fx.wall_ms - 4500));
    commit_through(18, 1);
    pass_seconds(31);
    const bool has_failed = heal();
    pass_seconds(31);
    ck_assert(!has_segment(1));
    restart(true);
    assert_holds(4, 18);
    return has_failed;
}

START_TEST(failed_writes_checkpoints_and_expiries_are_repeated)
{
    sweep(write_and_expire);
}
END_TEST

static bool sync_by_interval(uint64_t first, uint64_t count)
{
    chunklog_set_sync(fx.log, CHUNKLOG_SYNC_INTERVAL);
    commit_through(18, 1);
    fail_calls(first, count);
    const bool has_failed = heal();
    restart(true);
    assert_holds(0, 18);
    return has_failed;
}

START_TEST(a_sync_that_could_not_begin_is_repeated)
{
    sweep(sync_by_interval);
}
END_TEST

static bool delete_log(uint64_t first, uint64_t count)
{
    fail_calls(first, count);
    chunklog_close(fx.log, true);
    const bool has_failed = heal();
    ck_assert(!has_segment(1) && !has_segment(5) && !has_segment(9));
    return has_failed;
}

START_TEST(a_failed_deletion_is_repeated)
{
    sweep(delete_log);
}
END_TEST

START_TEST(an_outdated_boot_file_does_not_vouch_for_unsynced_chunks)
{
    for (uint64_t seed = 0; seed < 40; seed++) {
        set_up_host(CHUNKLOG_SYNC_NONE, seed);
        struct disk *disk = sim_disk_base(fx.disk);
        chunk_boot_end(disk, chunk_boot_begin(disk, span_of(&fx.boot, sizeof(fx.boot)), 0));
        host.only = "boot";
        fail_calls(0, UINT64_MAX);
        restart(false);
        ck_assert(heal());
        commit_through(12, 1);
        restart(true);
        ck_assert(fx.status->last.index == 12 || !fx.status->is_complete);
        tear_down();
    }
}
END_TEST

START_TEST(only_failures_that_go_on_are_reported_for_a_change_of_leader)
{
    set_up_host(CHUNKLOG_SYNC_NONE, 1);
    fail_calls(0, 1);
    commit_through(11, 1);
    ck_assert(heal());
    ck_assert_uint_eq(chunk_store_failing_at(fx.store), 0);
    fail_calls(0, UINT64_MAX);
    commit_through(12, 1);
    wait_seconds(2);
    ck_assert_uint_eq(chunk_store_failing_at(fx.store), fx.now);
    tear_down();
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("chunklog_host");
    tcase_set_timeout(tests, 120);
    tcase_add_test(tests, a_start_drops_no_chunk_that_it_could_not_read);
    tcase_add_test(tests, a_search_past_damage_skips_no_chunk_that_it_could_not_read);
    tcase_add_test(tests, a_repeated_start_remembers_that_it_dropped_a_chunk);
    tcase_add_test(tests, a_repeated_cut_lasts);
    tcase_add_test(tests, a_failed_read_is_no_damage);
    tcase_add_test(tests, failed_writes_checkpoints_and_expiries_are_repeated);
    tcase_add_test(tests, a_sync_that_could_not_begin_is_repeated);
    tcase_add_test(tests, a_failed_deletion_is_repeated);
    tcase_add_test(tests, an_outdated_boot_file_does_not_vouch_for_unsynced_chunks);
    tcase_add_test(tests, only_failures_that_go_on_are_reported_for_a_change_of_leader);
    return suite_run("chunklog_host", tests);
}
