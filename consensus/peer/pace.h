// SPDX-License-Identifier: Apache-2.0
// Measures the burst of a connection, which is what it carries in about 10 ms, and lets the kernel hold no
// more unsent bytes than that. Left alone, the kernel holds megabytes, which are seconds on a narrow link.
// Thread: the one that writes to the socket.
#pragma once
#include "consensus/peer/output.h"

struct pace {
    size_t burst;
    size_t unsent_max;     // What the kernel was last told, or 0.
    uint64_t measured_ms;  // When `sent` and `unsent` were noted.
    uint64_t sent, unsent;
    uint32_t writes;   // Since then,
    bool was_refused;  // and whether one of them has left something in the output.
};

void pace_init(struct pace *p, uint64_t taken);
void pace_init_bridge(struct pace *p);
void pace_measure(struct pace *p, const struct output *o, int fd, uint64_t now_ms);  // Before each write.
// The same without an output. The socket has taken `taken` bytes in all, and has refused these before if
// `is_leftover`.
void pace_measure_write(struct pace *p, int fd, uint64_t taken, bool is_leftover, uint64_t now_ms);
// Lets only a few bursts wait in the socket from which the connection's bytes are read.
void pace_limit_source(const struct pace *p, int source_fd);
size_t pace_unsent(int fd);  // The bytes that the kernel has taken and not sent.
