// SPDX-License-Identifier: Apache-2.0
// The time of a turn, which is read once and then cached.
#include "consensus/host/host_core.h"
#include "node/base/cluster_time.h"

uint64_t host_now(const struct host *h)
{
    if (!h->is_now_known) {
        // The cache is not part of what const promises.
        struct host *m = (struct host *)h;
        // The two must be of one moment, so they are read again if the thread was preempted between them.
        m->now = clock_mono_ns(h->config.clock);
        for (int tries = 0; tries < 3; tries++) {
            const uint64_t before = m->now;
            m->time_ms = cluster_time_ms(h->config.clock);
            m->now = clock_mono_ns(h->config.clock);
            if (m->now - before < 1000000) {
                break;
            }
        }
        m->is_now_known = true;
    }
    return h->now;
}

void host_forget_time(struct host *h)
{
    h->is_now_known = false;
}

int64_t host_time_ms(const struct host *h)
{
    (void)host_now(h);
    return h->time_ms;
}

const struct clock *host_clock(const struct host *h)
{
    return h->config.clock;
}
