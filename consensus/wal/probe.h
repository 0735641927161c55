// SPDX-License-Identifier: Apache-2.0
// How quick the WAL's disk is at present. Thread: any.
#pragma once
#include <stdint.h>

struct wal_thread;

// How long the last batch took, beyond what a slow disk needs for its bytes, and when it ended.
uint64_t wal_thread_last_sync_ns(struct wal_thread *t, uint64_t *ended_ns);
// Has an idle log write and sync an empty batch, unless its disk is short of space.
void wal_thread_probe(struct wal_thread *t);
