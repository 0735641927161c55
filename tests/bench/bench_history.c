// SPDX-License-Identifier: Apache-2.0
// links: node/base
// The memory that a day of history takes for many queues, on a clock that runs as fast as it can.
//
//     bench_history [QUEUES [MESSAGES_PER_SECOND_AND_QUEUE]]
//
// In the last quarter of an hour every queue changes in every tick. Before that, the changes of several ticks
// are made at once, since the points between them would have been thinned out.
#include "node/base/history.h"
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>

enum { MINUTE = 60000 / SERIES_TICK_MS, HOUR = 60 * MINUTE, TICKS = 25 * HOUR };

static int64_t wall_ms = INT64_C(1800000000000);

static uint64_t read_mono(void *ctx)
{
    (void)ctx;
    return (uint64_t)wall_ms * 1000000;
}

static int64_t read_wall(void *ctx)
{
    (void)ctx;
    return wall_ms;
}

static double peak_mb(void)
{
    struct rusage usage;
    getrusage(RUSAGE_SELF, &usage);
    return (double)usage.ru_maxrss * 1024 / 1e6;
}

static double cpu_s(void)
{
    struct rusage usage;
    getrusage(RUSAGE_SELF, &usage);
    return (double)usage.ru_utime.tv_sec + (double)usage.ru_utime.tv_usec / 1e6;
}

static void change_queue(struct rng *rng, uint64_t group, uint64_t mean)
{
    const uint64_t messages = mean / 2 + rng_below(rng, mean) + 1;
    metrics_flow(0, 0, group, METRIC_PUBLISH, messages);
    metrics_flow(0, 0, group, METRIC_DELIVER, messages);
    metrics_flow(0, 0, group, METRIC_ACK, messages);
    const struct history_lengths empty = {{0}}, lengths = {{rng_below(rng, 1000), rng_below(rng, 100)}};
    history_queue_changed(group, &empty, &lengths, HISTORY_LEADER, INT64_MAX);
}

int main(int argc, char **argv)
{
    const uint64_t queues = argc > 1 ? strtoull(argv[1], NULL, 10) : 10000;
    const uint64_t rate = argc > 2 ? strtoull(argv[2], NULL, 10) : 10;
    if (queues == 0 || rate == 0) {
        fprintf(stderr, "usage: bench_history [QUEUES [MESSAGES_PER_SECOND_AND_QUEUE]]\n");
        return 2;
    }
    const struct clock clock = {.mono_ns = read_mono, .wall_ms = read_wall};
    struct rng rng;
    rng_seed(&rng, 1);
    const double before_mb = peak_mb();
    double cpu_before_s = 0;
    history_start(&clock, SERIES_BYTES_MAX);
    for (unsigned left = TICKS; left > 0; left--) {
        const unsigned step = left <= 15 * MINUTE ? 1 : left <= 70 * MINUTE ? MINUTE : 10 * MINUTE;
        for (uint64_t group = 1; left % step == 0 && group <= queues; group++) {
            change_queue(&rng, group, rate * step * SERIES_TICK_MS / 1000);
        }
        cpu_before_s = left == 5 * MINUTE + 1 ? cpu_s() : cpu_before_s;
        wall_ms += SERIES_TICK_MS;
        while (series_turn(read_mono(NULL)) <= read_mono(NULL)) {
        }
    }
    printf("%llu queues at %llu/s: %.1f MB of samples, and resident memory grew by at most %.1f MB\n",
           (unsigned long long)queues, (unsigned long long)rate, (double)series_bytes() / 1e6,
           peak_mb() - before_mb);
    printf("in the last five minutes, recording and thinning out took %.2f %% of a core\n",
           (cpu_s() - cpu_before_s) / 300 * 100);
    history_stop();
    metrics_release();
    return 0;
}
