// SPDX-License-Identifier: Apache-2.0
#include "consensus/peer/strangers.h"
#include "consensus/peer/peer_internal.h"
#include <stdio.h>

#define REMEMBERED_NS (10 * retry_longest_ns(RETRY_DIAL))

void strangers_note(struct strangers *s, const char *name, uint64_t now_ns)
{
    struct stranger *place = s->items;
    for (struct stranger *item = s->items; item < s->items + STRANGERS_MAX; item++) {
        if (strcmp(item->name, name) == 0) {
            place = item;
            break;
        }
        if (item->seen_ns < place->seen_ns) {
            place = item;
        }
    }
    snprintf(place->name, sizeof(place->name), "%s", name);
    place->seen_ns = now_ns;
}

void peer_net_each_stranger(struct peer_net *n, void (*each)(void *ctx, const char *name), void *ctx)
{
    const uint64_t now = clock_mono_ns(n->clock);
    for (const struct stranger *item = n->strangers.items; item < n->strangers.items + STRANGERS_MAX;
         item++) {
        if (item->seen_ns != 0 && now - item->seen_ns < REMEMBERED_NS) {
            each(ctx, item->name);
        }
    }
}
