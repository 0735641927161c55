// SPDX-License-Identifier: Apache-2.0
// The real world behind env.h: the only file that asks the system for time and randomness.
#include "node/base/cluster_time.h"
#include "node/base/cpu_clock.h"
#include "node/base/env.h"
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <time.h>

static uint64_t read_ns(clockid_t clock)
{
    struct timespec t;
    clock_gettime(clock, &t);
    return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

// Unlike CLOCK_MONOTONIC, this clock runs on while the machine is suspended, so no lease outlives that.
static uint64_t mono_ns(void *ctx)
{
    (void)ctx;
    return read_ns(CLOCK_BOOTTIME);
}

uint64_t env_system_wait_deadline_ns(uint64_t at_ns)
{
    const uint64_t now_ns = mono_ns(NULL);
    return read_ns(CLOCK_MONOTONIC) + (at_ns > now_ns ? at_ns - now_ns : 0);
}

static int64_t wall_ms(void *ctx)
{
    (void)ctx;
    struct timespec t;
    clock_gettime(CLOCK_REALTIME, &t);
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

uint64_t env_system_cpu_ns(void)
{
    return read_ns(CLOCK_THREAD_CPUTIME_ID);
}

const struct clock *env_system_clock(void)
{
    static struct cluster_time cluster;
    static const struct clock c = {.mono_ns = mono_ns, .wall_ms = wall_ms, .cluster = &cluster};
    return &c;
}

void env_system_random(void *to, uint64_t bytes)
{
    uint8_t *p = to;
    while (bytes > 0) {
        ssize_t n = getrandom(p, bytes, 0);
        if (n <= 0) {
            abort();
        }
        p += n;
        bytes -= (uint64_t)n;
    }
}

uint64_t env_system_boot_id(char to[ENV_BOOT_ID_BYTES])
{
    FILE *f = fopen("/proc/sys/kernel/random/boot_id", "re");
    if (f == NULL) {
        return 0;
    }
    const size_t len = fread(to, 1, ENV_BOOT_ID_BYTES, f);
    fclose(f);
    return len;
}
