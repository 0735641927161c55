// SPDX-License-Identifier: Apache-2.0
// Shows on standard error how far the import is: as a bar on a terminal, and otherwise as a line now and
// then.
#pragma once
#include <stdbool.h>
#include <stdint.h>

// All zeros shows nothing.
struct progress {
    uint64_t total, done;  // Bytes. The total is an estimate.
    uint64_t due_ns;       // When it is shown next.
    bool is_terminal;
};

void progress_start(struct progress *p, uint64_t total);
void progress_advance(void *progress, uint64_t bytes);
void progress_end(struct progress *p);
