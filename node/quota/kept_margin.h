// SPDX-License-Identifier: Apache-2.0
// How much of what a node keeps has to go, so that it stays clear of one alarm. It is pure.
//
// Kept messages leave a margin free. On a node that is too small for that, they leave as much as they take.
#pragma once
#include <stdint.h>

enum { KEPT_FREEING_MS = 5000 };  // What has given way may take this long to show as free.

// Of disk space or of memory, in bytes.
struct headroom {
    int64_t bytes;  // Until the alarm. It is negative while that is on.
    int64_t margin;
};

// It starts zeroed.
struct kept_margin {
    int64_t last_headroom;
    uint64_t freeing;  // Bytes that have given way, and do not show yet.
    uint64_t freeing_until_ns;
};

// `shed` has given way since the last call, and `kept` is left. Returns the bytes that should go now, which
// may be more than `kept`.
uint64_t kept_margin_step(struct kept_margin *m, struct headroom room, uint64_t kept, uint64_t shed,
                          uint64_t now_ns);

// Whether giving up `kept` bytes could keep the alarm away or end it. History is not spent on an alarm that
// has another cause.
bool kept_margin_helps_disk(struct headroom room, uint64_t kept);
bool kept_margin_helps_memory(struct headroom room, uint64_t kept);
