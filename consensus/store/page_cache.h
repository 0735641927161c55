// SPDX-License-Identifier: Apache-2.0
// Which parts of a backlog stay in the kernel's page cache.
#pragma once
#include <stdint.h>

struct store;
struct store_worker;

// Whether this node leads the group now. It gets the `ctx` of the worker's hooks.
typedef bool store_leads_fn(void *ctx, uint64_t group);
// Without this call, all groups count as led.
void page_cache_bind(struct store_worker *w, store_leads_fn *leads);

// On the worker's thread: entries of the group stay in place in that WAL file.
void page_cache_note_kept(struct store_worker *w, uint64_t group, uint64_t file_seq);
// On the cold thread, after all workers have flushed the file and before the WAL gives it up.
void page_cache_leave(struct store *s, uint64_t file_seq);
