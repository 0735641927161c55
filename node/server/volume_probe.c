// SPDX-License-Identifier: Apache-2.0
// The syncs of LMDB and of streams take as long as their load makes them, which differs between nodes. So
// each node syncs a small file instead. That has its own thread, because a stalled volume holds it.
#include "node/server/volume_probe.h"
#include "consensus/wal/disk.h"
#include "node/alarm/volumes.h"
#include "node/base/env.h"
#include "node/base/log.h"
#include "node/base/minmax.h"
#include "node/base/units.h"
#include <assert.h>
#include <stdio.h>

// No release takes a file whose name begins like the mark for data.
#define PROBE_FILE DISK_FOLDER_MARK ".probe"

static enum rc write_and_sync(struct disk *d, const char *folder, uint64_t content)
{
    char path[64];
    snprintf(path, sizeof(path), "%s/" PROBE_FILE, folder);
    struct disk_file *file;
    TRY(d->open(d, path, DISK_WRITE | DISK_CREATE, &file));
    enum rc rc = d->writev(file, &(struct iovec){.iov_base = &content, .iov_len = sizeof(content)}, 1, 0);
    if (rc == RC_OK) {
        rc = d->sync(file);
    }
    d->close(file);
    return rc;
}

// The disk reports its own errors, and they say nothing about its speed.
static void run(struct job *job)
{
    struct volume_probe *p = container_of(job, struct volume_probe, job);
    const uint64_t began_ns = clock_mono_ns(env_system_clock());
    const enum rc rc = write_and_sync(p->disk, p->folders[p->current].name, began_ns);
    p->result_ns = rc == RC_OK ? clock_mono_ns(env_system_clock()) - began_ns : 0;
}

static void on_done(struct job *job)
{
    struct volume_probe *p = container_of(job, struct volume_probe, job);
    assert(p->is_under_way);
    p->is_under_way = false;
    p->folders[p->current].took_ns = p->result_ns;
    p->current = (p->current + 1) % p->count;
    p->ended_ns = clock_mono_ns(env_system_clock());
}

enum rc volume_probe_start(struct volume_probe *p, const char *data_dir, struct disk *disk,
                           const struct executor_config *thread)
{
    *p = (struct volume_probe){.disk = disk, .job = {.run = run, .done = on_done}};
    if (!volumes_are_shared(data_dir, "meta", "wal")) {
        p->folders[p->count++].name = "meta";
    }
    if (!volumes_are_shared(data_dir, "streams", "wal") && !volumes_are_shared(data_dir, "streams", "meta")) {
        p->folders[p->count++].name = "streams";
    }
    return p->count > 0 ? executor_start(thread, &p->thread) : RC_OK;
}

void volume_probe_stop(struct volume_probe *p)
{
    if (p->thread) {
        executor_stop(p->thread);
    }
}

uint64_t volume_probe_age_ns(const struct volume_probe *p)
{
    return p->is_under_way ? executor_job_age_ns(p->thread) : 0;
}

static uint64_t delay_of(const struct volume_probe *p, uint32_t folder)
{
    return max_u64(p->folders[folder].took_ns, folder == p->current ? volume_probe_age_ns(p) : 0);
}

uint64_t volume_probe_measure(struct volume_probe *p, uint64_t pause_ns, uint64_t now_ns)
{
    uint64_t longest_ns = 0;
    for (uint32_t i = 0; i < p->count; i++) {
        longest_ns = max_u64(longest_ns, delay_of(p, i));
    }
    if (p->thread && !p->is_under_way && now_ns >= p->ended_ns + pause_ns) {
        p->is_under_way = true;
        exec_submit(executor_port(p->thread, 0), &p->job);
    }
    return longest_ns;
}

void volume_probe_log(const struct volume_probe *p)
{
    for (uint32_t i = 0; i < p->count; i++) {
        log_notice("a sync takes %llu ms on the volume of %s/",
                   (unsigned long long)(delay_of(p, i) / NS_PER_MS), p->folders[i].name);
    }
}
