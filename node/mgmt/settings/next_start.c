// SPDX-License-Identifier: Apache-2.0
// A check takes two steps. The management thread makes the running node's snapshot, the first time only. A
// thread of libuv's pool then waits for the child, which may be held up by a disk.
#include "node/mgmt/settings/next_start.h"
#include "node/base/mem.h"
#include "node/base/slice.h"
#include "node/mgmt/settings/snapshot.h"
#include "node/mgmt/walk.h"
#include <stdlib.h>

struct waiter {
    next_start_fn *done;
    void *ctx;
};

struct run {
    struct mgmt *mgmt;
    struct buf waiters;  // struct waiter
    uv_work_t work;      // Another thread has the fields below while it works.
    char *const *argv;
    const struct node_config *settings;
    json_t *snapshot;
    struct next_start result;
};

// Worker 0. They last as long as the process.
static json_t *present;
static struct run *latest;
static struct buf waiting;  // Those who wait for the next run, as struct waiter.
static bool is_running;

static void begin_run(struct mgmt *c);

static void end_run(void *ctx)
{
    struct run *run = ctx;
    run->result.ended_ns = clock_mono_ns(env_system_clock());
    if (latest) {
        json_decref(latest->result.report);
        buf_deinit(&latest->result.obstacle);
        free(latest);
    }
    latest = run;
    const struct waiter *waiters = (const void *)run->waiters.ptr;
    for (size_t i = 0; i < run->waiters.len / sizeof(*waiters); i++) {
        waiters[i].done(waiters[i].ctx, &run->result);
    }
    buf_deinit(&run->waiters);
    is_running = false;
    if (waiting.len > 0) {
        begin_run(run->mgmt);
    }
}

static void check_in_pool(uv_work_t *work)
{
    struct run *run = container_of(work, struct run, work);
    struct next_start *r = &run->result;
    if (installed_program_check(run->argv, run->settings, &r->program, &r->obstacle)) {
        r->report = json_loadb((const char *)r->program.report.ptr, r->program.report.len, 0, NULL);
    }
    buf_deinit(&r->program.report);
}

static void on_checked(uv_work_t *work, int status)
{
    (void)status;  // The work is never cancelled.
    slice_defer("next_start", end_run, container_of(work, struct run, work));
}

static void take_snapshot(void *ctx)
{
    struct run *run = ctx;
    run->snapshot = snapshot_take(run->settings);
}

static void start_child(void *ctx)
{
    struct run *run = ctx;
    present = present ? present : run->snapshot;
    const int rc = uv_queue_work(run->mgmt->config.loop, &run->work, check_in_pool, on_checked);
    assert(rc == 0);
}

static void begin_run(struct mgmt *c)
{
    struct run *run = mem_alloc(sizeof(*run));
    *run =
        (struct run){.mgmt = c, .waiters = waiting, .argv = c->config.argv, .settings = c->config.settings};
    waiting = (struct buf){0};
    is_running = true;
    if (present) {
        start_child(run);
    } else {
        mgmt_offload(c, "next_start", take_snapshot, start_child, run);
    }
}

void next_start_check(struct mgmt *c, next_start_fn *done, void *ctx)
{
    const struct waiter waiter = {done, ctx};
    buf_bytes(&waiting, &waiter, sizeof(waiter));
    if (!is_running) {
        begin_run(c);
    }
}

const struct next_start *next_start_latest(void)
{
    return latest ? &latest->result : NULL;
}

json_t *next_start_present_settings(struct mgmt *c)
{
    return present ? snapshot_with_plugins(present, mgmt_plugins(c)) : NULL;
}

json_t *next_start_changes(struct mgmt *c, const struct next_start *next)
{
    json_t *after = json_object_get(next->report, "settings");
    json_t *before = after ? next_start_present_settings(c) : NULL;
    json_t *changes = before ? snapshot_changes(before, after) : NULL;
    json_decref(before);
    return changes;
}
