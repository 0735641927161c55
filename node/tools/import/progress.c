// SPDX-License-Identifier: Apache-2.0
#include "node/tools/import/progress.h"
#include "node/base/env.h"
#include "node/base/minmax.h"
#include "node/base/units.h"
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { BAR_MS = 100, LINE_MS = 10000, BAR_WIDTH = 40 };

void progress_start(struct progress *p, uint64_t total)
{
    *p = (struct progress){.total = max_u64(total, 1), .is_terminal = isatty(STDERR_FILENO)};
    if (!p->is_terminal) {
        p->due_ns = clock_mono_ns(env_system_clock()) + LINE_MS * NS_PER_MS;
    }
}

void progress_advance(void *progress, uint64_t bytes)
{
    struct progress *p = progress;
    p->done += bytes;
    const uint64_t now_ns = clock_mono_ns(env_system_clock());
    if (now_ns < p->due_ns) {
        return;
    }
    p->due_ns = now_ns + (p->is_terminal ? BAR_MS : LINE_MS) * NS_PER_MS;
    const int percent = (int)min_u64(100 * p->done / p->total, 99);
    const double megabytes = (double)p->done / 1e6;
    if (p->is_terminal) {
        char bar[BAR_WIDTH];
        memset(bar, '#', sizeof(bar));
        fprintf(stderr, "\r[%-*.*s] %2d%%, %.0f MB read", BAR_WIDTH, BAR_WIDTH * percent / 100, bar, percent,
                megabytes);
    } else {
        fprintf(stderr, "Reading RabbitMQ's messages: %d%%, %.0f MB\n", percent, megabytes);
    }
}

void progress_end(struct progress *p)
{
    if (p->is_terminal) {
        fputs("\r\033[K", stderr);
    }
}
