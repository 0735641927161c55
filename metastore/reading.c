// SPDX-License-Identifier: Apache-2.0
// A reading travels to worker 0, runs on the meta thread between two jobs of the state machine, and comes
// back the same way.
#include "metastore/reading.h"
#include "metastore/metastore_internal.h"

void meta_reading_add(struct meta_reading *r, const struct meta_path *p)
{
    path_encode(&r->paths, p);
}

void meta_reading_deinit(struct meta_reading *r)
{
    buf_deinit(&r->paths);
    buf_deinit(&r->payloads);
}

static void run(struct job *job)
{
    struct meta_reading *r = container_of(job, struct meta_reading, job);
    meta_fsm_read(&r->store->fsm, buf_span(&r->paths), &r->payloads);
}

static void answer(void *arg)
{
    struct meta_reading *r = arg;
    r->done(r);
}

static void on_job_done(struct job *job)
{
    struct meta_reading *r = container_of(job, struct meta_reading, job);
    metastore_post(r->store, r->worker, answer, r);
}

static void submit(void *arg)
{
    struct meta_reading *r = arg;
    exec_submit(r->store->fsm.config.exec, &r->job);
}

void metastore_read(struct metastore *m, uint32_t worker, struct meta_reading *r,
                    void (*done)(struct meta_reading *r))
{
    assert(worker < m->config.workers);
    r->job = (struct job){.run = run, .done = on_job_done};
    r->store = m;
    r->worker = worker;
    r->done = done;
    if (worker == 0) {
        submit(r);
    } else {
        m->config.post(m->config.post_ctx, 0, submit, r);
    }
}
