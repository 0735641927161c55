// SPDX-License-Identifier: Apache-2.0
#include "node/protocol/mqtt/announcements.h"
#include "node/base/mem.h"
#include <stdlib.h>
#include <string.h>

enum { WAKE_AFTER_BYTES = 128 << 10 };  // An idle worker is woken after so much.

void mqtt_announcements_init(struct mqtt_announcements *all, uint32_t workers)
{
    *all = (struct mqtt_announcements){.last = &all->start, .workers = workers};
    pthread_mutex_init(&all->lock, NULL);
}

bool mqtt_announcements_append(struct mqtt_announcements *all, const Cluster__CourierHead *head,
                               struct span changes, uint64_t now_ns)
{
    struct mqtt_announcement *a = mem_alloc(sizeof(*a) + changes.len);
    *a = (struct mqtt_announcement){.shared_readers = all->workers,
                                    .head = *head,
                                    .at_ns = now_ns,
                                    .changes = span_of(a + 1, changes.len)};
    if (changes.len > 0) {
        memcpy(a + 1, changes.ptr, changes.len);
    }
    pthread_mutex_lock(&all->lock);
    atomic_store(&all->last->shared_next, a);
    all->last = a;
    all->recent_bytes += sizeof(*a) + changes.len;
    const bool must_wake = all->recent_bytes >= WAKE_AFTER_BYTES;
    all->recent_bytes = must_wake ? 0 : all->recent_bytes;
    pthread_mutex_unlock(&all->lock);
    return must_wake;
}

// Nobody goes past the last one, so that stays for the next append.
bool mqtt_announcements_advance(struct mqtt_announcements *all, struct mqtt_announcement **position)
{
    struct mqtt_announcement *passed = *position, *next = atomic_load(&passed->shared_next);
    if (!next) {
        return false;
    }
    *position = next;
    if (passed != &all->start && atomic_fetch_sub(&passed->shared_readers, 1) == 1) {
        free(passed);
    }
    return true;
}
