// SPDX-License-Identifier: Apache-2.0
// When the WAL last served a quiet group, on the monotonic clock. It is kept here because a flood on one
// worker delays the groups of all others. Thread: any.
#pragma once
#include <stdint.h>

struct wal;

void wal_set_quiet_at(struct wal *w, uint64_t now_ns);
uint64_t wal_quiet_at(const struct wal *w);  // 0: never.
