// SPDX-License-Identifier: Apache-2.0
// The probe only measures time. Its errors are ignored: a full or failed disk is reported by other means.
#include "node/alarm/disk_probe.h"
#include "node/base/env.h"
#include "node/base/mem.h"
#include "node/base/units.h"
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct disk_probe {
    _Atomic uint32_t shared_owners;    // The node and a running thread. The last one frees it (acq_rel).
    _Atomic uint32_t shared_next;      // The path that is being probed; `count` if none is.
    _Atomic uint64_t shared_began_ns;  // For that path. It is stored before `shared_next`.
    uint32_t count;
    char *paths[];
};

struct disk_probe *disk_probe_create(const struct volumes *volumes)
{
    struct disk_probe *p = mem_zalloc(sizeof(*p) + volumes->count * sizeof(p->paths[0]));
    p->count = volumes->count;
    atomic_init(&p->shared_owners, 1);
    atomic_init(&p->shared_next, p->count);
    for (uint32_t i = 0; i < p->count; i++) {
        p->paths[i] = mem_strndup(volumes->items[i].path, strlen(volumes->items[i].path));
    }
    return p;
}

void disk_probe_destroy(struct disk_probe *p)
{
    if (atomic_fetch_sub(&p->shared_owners, 1) == 1) {
        for (uint32_t i = 0; i < p->count; i++) {
            free(p->paths[i]);
        }
        free(p);
    }
}

// The file has no name, so nothing that lists the directory sees it. Some file systems cannot do that.
static int open_unnamed(const char *directory)
{
    int fd = open(directory, O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    char path[PATH_MAX];
    if (fd < 0 && (size_t)snprintf(path, sizeof(path), "%s/.probe", directory) < sizeof(path)) {
        fd = open(path, O_CREAT | O_WRONLY | O_NOFOLLOW | O_CLOEXEC, 0600);
        unlink(path);
    }
    return fd;
}

static void go_to(struct disk_probe *p, uint32_t next)
{
    atomic_store(&p->shared_began_ns, clock_mono_ns(env_system_clock()));
    atomic_store(&p->shared_next, next);
}

static void *probe_all(void *arg)
{
    struct disk_probe *p = arg;
    pthread_setname_np(pthread_self(), "disk-probe");
    for (uint32_t i = 0; i < p->count; i++) {
        const int fd = open_unnamed(p->paths[i]);
        if (fd >= 0) {
            if (write(fd, "", 1) == 1) {
                fdatasync(fd);
            }
            close(fd);
        }
        go_to(p, i + 1);
    }
    disk_probe_destroy(p);
    return NULL;
}

void disk_probe_begin(struct disk_probe *p)
{
    if (atomic_load(&p->shared_next) < p->count) {
        return;
    }
    pthread_t thread;
    go_to(p, 0);
    atomic_fetch_add(&p->shared_owners, 1);
    if (pthread_create(&thread, NULL, probe_all, p) == 0) {
        pthread_detach(thread);
    } else {
        atomic_fetch_sub(&p->shared_owners, 1);
        go_to(p, p->count);
    }
}

const char *disk_probe_waiting_for(const struct disk_probe *p, uint64_t *age_ms)
{
    const uint32_t next = atomic_load(&p->shared_next);
    const uint64_t began_ns = atomic_load(&p->shared_began_ns);
    *age_ms = next < p->count ? (clock_mono_ns(env_system_clock()) - began_ns) / NS_PER_MS : 0;
    return next < p->count ? p->paths[next] : NULL;
}
