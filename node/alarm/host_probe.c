// SPDX-License-Identifier: Apache-2.0
#include "node/alarm/host_probe.h"
#include "node/base/env.h"
#include "node/base/mem.h"
#include "node/base/thread.h"
#include "node/base/units.h"
#include <semaphore.h>
#include <stdatomic.h>

struct host_probe {
    const struct volumes *volumes;
    sem_t begun;
    // The volume that is being tried, or their number if none is. The results before it belong to worker 0.
    // Sequentially consistent.
    _Atomic uint32_t shared_next;
    _Atomic uint64_t shared_began_ns;  // For that volume. It is stored before `shared_next`.
    uint32_t threads;                  // It is found together with the first volume's facts.
    struct volume_facts facts[];
};

struct host_probe *host_probe_create(const struct volumes *volumes)
{
    struct host_probe *p = mem_zalloc(sizeof(*p) + volumes->count * sizeof(p->facts[0]));
    p->volumes = volumes;
    sem_init(&p->begun, 0, 0);
    atomic_init(&p->shared_next, volumes->count);
    return p;
}

static void go_to(struct host_probe *p, uint32_t next)
{
    atomic_store(&p->shared_began_ns, clock_mono_ns(env_system_clock()));
    atomic_store(&p->shared_next, next);
}

static void *thread_main(void *arg)
{
    struct host_probe *p = arg;
    pthread_setname_np(pthread_self(), "host-probe");
    for (;;) {
        if (sem_wait(&p->begun) != 0) {
            continue;
        }
        p->threads = host_try_threads(HOST_SPARE_THREADS);
        for (uint32_t i = 0; i < p->volumes->count; i++) {
            p->facts[i] = host_try_volume(p->volumes->items[i].path, TRIAL_BRIEF);
            go_to(p, i + 1);
        }
    }
    return NULL;
}

enum rc host_probe_start(struct host_probe *p)
{
    pthread_t thread;
    TRY(thread_report(thread_try_small(&thread, thread_main, p)));
    pthread_detach(thread);
    return RC_OK;
}

void host_probe_begin(struct host_probe *p)
{
    if (atomic_load(&p->shared_next) == p->volumes->count) {
        go_to(p, 0);
        sem_post(&p->begun);
    }
}

const char *host_probe_waiting_for(const struct host_probe *p, uint64_t *age_ms)
{
    const uint32_t next = atomic_load(&p->shared_next);
    const uint64_t began_ns = atomic_load(&p->shared_began_ns);
    const bool is_under_way = next < p->volumes->count;
    *age_ms = is_under_way ? (clock_mono_ns(env_system_clock()) - began_ns) / NS_PER_MS : 0;
    return is_under_way ? p->volumes->items[next].path : NULL;
}

void host_probe_judge(const struct host_probe *p, const struct host_judge *judge)
{
    const uint32_t done = atomic_load(&p->shared_next);
    if (done > 0) {
        host_judge_threads(judge, p->threads, 0);
    }
    for (uint32_t i = 0; i < done; i++) {
        host_judge_volume(judge, &p->facts[i], 0);
    }
}
