// SPDX-License-Identifier: Apache-2.0
#include "node/quota/kept_margin.h"
#include "node/base/minmax.h"
#include "node/base/units.h"

enum { LEAST_PART = 16 };  // Each cut costs snapshots, so it takes at least this part of what is kept.

static void follow_freeing(struct kept_margin *m, int64_t headroom, uint64_t shed, uint64_t now_ns)
{
    if (now_ns >= m->freeing_until_ns) {
        m->freeing = 0;
    } else if (headroom > m->last_headroom) {
        m->freeing -= min_u64(m->freeing, (uint64_t)(headroom - m->last_headroom));
    }
    if (m->freeing == 0) {
        m->freeing_until_ns = now_ns + KEPT_FREEING_MS * NS_PER_MS;
    }
    m->freeing += shed;
    m->last_headroom = headroom;
}

uint64_t kept_margin_step(struct kept_margin *m, struct headroom room, uint64_t kept, uint64_t shed,
                          uint64_t now_ns)
{
    follow_freeing(m, room.bytes, shed, now_ns);
    const int64_t expected = room.bytes + (int64_t)m->freeing;
    const int64_t for_margin = room.margin - expected;
    const int64_t for_balance = ((int64_t)kept - expected + 1) / 2;
    if (for_margin <= 0 || for_balance <= 0) {
        return 0;
    }
    return max_u64(min_u64((uint64_t)for_margin, (uint64_t)for_balance), kept / LEAST_PART);
}
