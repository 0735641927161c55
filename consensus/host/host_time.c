// SPDX-License-Identifier: Apache-2.0
// The time of a turn, which is read once and then cached.
#include "consensus/host/host_core.h"
#include "node/base/cluster_time.h"
#include "node/base/units.h"

// The cache is not part of what const promises.
__attribute__((noinline)) static uint64_t read_now(struct host *h)
{
    h->now = clock_mono_ns(h->config.clock);
    h->is_now_known = true;
    h->is_time_known = false;
    return h->now;
}

uint64_t host_now(const struct host *h)
{
    return h->is_now_known ? h->now : read_now((struct host *)h);
}

void host_forget_time(struct host *h)
{
    h->is_now_known = false;
}

// Few callers need the cluster's time, so it is read on demand and set back to the moment of host_now.
static void read_time(struct host *h)
{
    uint64_t read_at = h->now;
    // The two clocks are read again if the thread may have been preempted between them.
    for (int tries = 0; tries < 4; tries++) {
        const uint64_t before = read_at;
        h->time_ms = cluster_time_ms(h->config.clock);
        read_at = clock_mono_ns(h->config.clock);
        if (read_at - before < NS_PER_MS) {
            break;
        }
    }
    h->time_ms -= (int64_t)((read_at - h->now) / NS_PER_MS);
    h->is_time_known = true;
}

int64_t host_time_ms(const struct host *h)
{
    (void)host_now(h);
    if (!h->is_time_known) {
        read_time((struct host *)h);
    }
    return h->time_ms;
}

const struct clock *host_clock(const struct host *h)
{
    return h->config.clock;
}
