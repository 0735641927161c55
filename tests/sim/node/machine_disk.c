// SPDX-License-Identifier: Apache-2.0
// The simulated disk (tests/sim/sim_disk.h) with the time that its operations take. The calling thread sleeps
// first, so a crash can strike between any two of them.
#include "tests/sim/node/parts.h"

static struct disk *medium(void)
{
    return sim_disk_base(thread_machine()->disk.medium);
}

static struct disk *after_stall(void)
{
    while (machine_has_fault(thread_machine(), WORLD_DISK_STALL)) {
        kernel_wait(&thread_machine()->disk, UINT64_MAX);
    }
    return medium();
}

// Most operations that need no sync are served from the page cache at once.
static struct disk *after_access(void)
{
    struct sim *s = &thread_machine()->world->sim;
    if (sim_chance(s, 8)) {
        kernel_sleep(sim_range(s, 10 * SIM_US, 300 * SIM_US));
    }
    return after_stall();
}

static struct disk *after_sync(void)
{
    struct world *w = thread_machine()->world;
    struct sim *s = &w->sim;
    const uint64_t stall = sim_chance(s, w->physics.sync_slow_one_in) ? sim_range(s, 0, 300 * SIM_MS) : 0;
    const uint64_t usual_ns = sim_range(s, w->physics.sync_delay_min, w->physics.sync_delay_spread);
    const uint64_t takes_ns = usual_ns + stall + thread_machine()->slowness.sync_extra_ns;
    faults_sync_begins(thread_machine(), takes_ns);
    kernel_sleep(takes_ns);
    return after_stall();
}

static enum rc open_file(struct disk *d, const char *path, int flags, struct disk_file **out)
{
    TRY(after_access()->open(medium(), path, flags, out));
    map_put(&container_of(d, struct machine_disk, base)->open_files, (uintptr_t)*out, *out);
    return RC_OK;
}

static void close_file(struct disk_file *f)
{
    map_remove(&thread_machine()->disk.open_files, (uintptr_t)f);
    medium()->close(f);
}

// A full disk counts once, when the node first meets it.
static enum rc count_if_full(enum rc rc)
{
    struct machine *m = thread_machine();
    if (rc == RC_NO_SPACE && !m->disk.was_found_full) {
        m->disk.was_found_full = true;
        m->world->sim.counters.full_disks++;
    }
    return rc;
}

static enum rc allocate(struct disk_file *f, uint64_t bytes)
{
    return count_if_full(after_access()->allocate(f, bytes));
}

static enum rc write_file(struct disk_file *f, const struct iovec *iov, int count, uint64_t offset)
{
    return count_if_full(after_access()->writev(f, iov, count, offset));
}

static enum rc sync_file(struct disk_file *f)
{
    return after_sync()->sync(f);
}

static enum rc read_file(struct disk_file *f, uint64_t offset, void *to, size_t len, size_t *got)
{
    return after_access()->read(f, offset, to, len, got);
}

static enum rc file_size(struct disk_file *f, uint64_t *out)
{
    return medium()->size(f, out);
}

static enum rc truncate_file(struct disk_file *f, uint64_t bytes)
{
    return after_access()->truncate(f, bytes);
}

static enum rc rename_file(struct disk *d, const char *from, const char *to)
{
    (void)d;
    return after_access()->rename(medium(), from, to);
}

static enum rc unlink_file(struct disk *d, const char *path)
{
    (void)d;
    return after_access()->unlink(medium(), path);
}

static enum rc link_file(struct disk *d, const char *from, const char *to)
{
    (void)d;
    thread_machine()->world->sim.counters.kept_in_place++;
    return after_access()->link(medium(), from, to);
}

static enum rc make_dir(struct disk *d, const char *path)
{
    (void)d;
    return medium()->make_dir(medium(), path);
}

static enum rc sync_dir(struct disk *d, const char *path)
{
    (void)d;
    return after_sync()->sync_dir(medium(), path);
}

static enum rc list_dir(struct disk *d, const char *path, void (*each)(void *ctx, const char *name),
                        void *ctx)
{
    (void)d;
    return medium()->list(medium(), path, each, ctx);
}

bool kernel_file_status(const char *path, struct sim_disk_status *out)
{
    return sim_disk_status(thread_machine()->disk.medium, path, out);
}

void machine_disk_init(struct machine_disk *d)
{
    d->base = (struct disk){.open = open_file,
                            .close = close_file,
                            .allocate = allocate,
                            .writev = write_file,
                            .sync = sync_file,
                            .read = read_file,
                            .size = file_size,
                            .truncate = truncate_file,
                            .rename = rename_file,
                            .unlink = unlink_file,
                            .link = link_file,
                            .make_dir = make_dir,
                            .sync_dir = sync_dir,
                            .list = list_dir};
    d->medium = sim_disk_create();
    map_init_u64(&d->open_files);
}

void machine_disk_close_files(struct machine_disk *d)
{
    uint32_t pos = 0;
    for (struct disk_file *f; (f = map_next(&d->open_files, &pos, NULL, NULL)) != NULL;) {
        sim_disk_base(d->medium)->close(f);
    }
    map_deinit(&d->open_files);
    map_init_u64(&d->open_files);
}

void machine_disk_deinit(struct machine_disk *d)
{
    map_deinit(&d->open_files);
    sim_disk_destroy(d->medium);
}
