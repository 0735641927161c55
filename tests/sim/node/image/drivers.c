// SPDX-License-Identifier: Apache-2.0
// These take the place of the node's drivers for the clock, randomness, measurements of the system, and
// the HTTP server.
#include "node/alarm/measure.h"
#include "node/base/cluster_time.h"
#include "node/base/cpu_clock.h"
#include "node/base/minmax.h"
#include "node/config/installed_program.h"
#include "node/server/http_thread.h"
#include "node/server/node.h"
#include "node/server/service_user.h"
#include "node/server/start_check.h"
#include "node/setup/setup.h"
#include "tests/sim/node/kernel.h"
#include <stdio.h>

// ---- node/base/env_system.c ----

static uint64_t mono_ns(void *ctx)
{
    (void)ctx;
    kernel_may_preempt();
    return kernel_mono_ns();
}

static int64_t wall_ms(void *ctx)
{
    (void)ctx;
    return kernel_wall_ms();
}

const struct clock *env_system_clock(void)
{
    static struct cluster_time cluster;
    static const struct clock clock = {.mono_ns = mono_ns, .wall_ms = wall_ms, .cluster = &cluster};
    return &clock;
}

uint64_t env_system_wait_deadline_ns(uint64_t at_ns)
{
    return at_ns;
}

uint64_t env_system_cpu_ns(void)
{
    return 0;
}

void env_system_random(void *to, uint64_t bytes)
{
    for (uint64_t at = 0; at < bytes; at += sizeof(uint64_t)) {
        const uint64_t value = rng_next(kernel_rng());
        memcpy((uint8_t *)to + at, &value, min_u64(bytes - at, sizeof(value)));
    }
}

uint64_t env_system_boot_id(char to[ENV_BOOT_ID_BYTES])
{
    return (uint64_t)snprintf(to, ENV_BOOT_ID_BYTES, "%s", kernel_boot_id());
}

// ---- node/alarm/measure.c ----

void measure_memory_total(uint64_t override_bytes, struct measured_total *out)
{
    *out = (struct measured_total){.bytes = override_bytes ? override_bytes : UINT64_C(4) << 30,
                                   .source = "simulated"};
}

uint32_t measure_processors(void)
{
    return 2;
}

uint64_t measure_cpu_quota(void)
{
    return 1;
}

uint64_t measure_memory_used(void)
{
    return kernel_is_short_of_memory() ? UINT64_C(1) << 40 : 1 << 20;
}

void measure_sockets(struct measured_kernel *out)
{
    *out = (struct measured_kernel){0};
}

bool measure_group_charges(struct measured_kernel *kernel)
{
    (void)kernel;
    return true;
}

// Unless warren.wal_file_bytes is set, WAL files grow to 4 MiB on this volume. It is the largest for which
// that holds, so that it also takes messages of 16 MiB.
enum rc measure_disk_size(const char *path, uint64_t *out)
{
    (void)path;
    *out = (128 << 20) - 1;
    return RC_OK;
}

enum rc measure_disk_free(const char *path, uint64_t *out)
{
    (void)path;
    *out = kernel_disk_free_bytes();
    return RC_OK;
}

uint64_t measure_files_open(void)
{
    return 32;
}

uint64_t measure_files_listed(void)
{
    return measure_files_open();
}

uint64_t measure_files_max(void)
{
    return 65536;
}

struct measured_threads measure_threads(void)
{
    return (struct measured_threads){.count = 16, .max = 1024};
}

// ---- node/server/http_thread.c ----

enum rc http_thread_start(struct node *n, struct http_thread **out)
{
    atomic_store(&n->listeners.shared_started, START_ALL);  // No port to wait for, and nothing to announce.
    *out = NULL;
    return RC_OK;
}

void http_thread_stop(struct http_thread *t)
{
    (void)t;
}

void http_thread_post(struct http_thread *t, void (*fn)(void *arg), void *arg)
{
    (void)t;
    (void)fn;
    (void)arg;
    kernel_panic("posts to an HTTP thread that never started");
}

void http_thread_follow_plugins(struct http_thread *t, struct buf *error)
{
    (void)t;
    (void)error;
}

// ---- node/setup ----

// A simulated node is given its configuration.
void setup_run_if_asked(int argc, char **argv)
{
    (void)argc;
    (void)argv;
}

// ---- The check of a start ----

// A simulated machine runs no second program, and its configuration does not change.
// NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap option gives this name.
__typeof__(installed_program_check) __wrap_installed_program_check;

bool __wrap_installed_program_check(char *const *argv, const struct node_config *running,
                                    struct installed_program *out, struct buf *why)
{
    (void)argv;
    (void)running;
    (void)out;
    (void)why;
    return true;
}
// NOLINTEND(bugprone-reserved-identifier)

enum rc service_user_load_config(struct node_config *c, const struct config_sources *sources,
                                 struct buf *warnings, struct buf *error)
{
    (void)c;
    (void)sources;
    (void)warnings;
    (void)error;
    kernel_panic("is run as a check");
}

int start_check_config(struct node *n)
{
    (void)n;
    kernel_panic("is run with --check-config");
}

int start_check_host(struct node *n)
{
    (void)n;
    kernel_panic("is run with --check-host");
}
