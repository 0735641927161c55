// SPDX-License-Identifier: Apache-2.0
#include "node/base/trim.h"
#include "node/base/mem.h"
#include <stdatomic.h>

static _Atomic bool shared_has_thread, shared_is_asked, shared_is_short;  // They guard no other memory.

void trim_ask(void)
{
    if (atomic_load_explicit(&shared_has_thread, memory_order_relaxed)) {
        atomic_store_explicit(&shared_is_asked, true, memory_order_relaxed);
    } else {
        mem_trim();
    }
}

void trim_if_asked(void)
{
    atomic_store_explicit(&shared_has_thread, true, memory_order_relaxed);
    if (atomic_exchange_explicit(&shared_is_asked, false, memory_order_relaxed)) {
        mem_trim();
    }
}

bool trim_is_memory_short(void)
{
    return atomic_load_explicit(&shared_is_short, memory_order_relaxed);
}

void trim_set_memory_short(bool is_short)
{
    atomic_store_explicit(&shared_is_short, is_short, memory_order_relaxed);
}
