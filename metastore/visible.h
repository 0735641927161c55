// SPDX-License-Identifier: Apache-2.0
// The wait of an answer that rests on a single entry of the tree. Thread: that worker's.
#pragma once
#include "metastore/metastore.h"

// Like metastore_await_visible, but only for the last change of one entry, which may be its deletion.
MUST_USE bool metastore_await_entry_visible(struct metastore *m, uint32_t worker, const struct meta_path *p,
                                            meta_done_fn *done, void *ctx);
