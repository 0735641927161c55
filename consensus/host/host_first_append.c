// SPDX-License-Identifier: Apache-2.0
// The first append of a new group, when it arrives before the group is added here.
//
// A first leader begins as soon as its own node knows of the group, which the other members learn a moment
// later. If they dropped its append, the group would wait for the resend. So they keep it for a short time.
// To the engine that is only a slow network.
#include "consensus/host/host_core.h"
#include "node/base/units.h"
#include <stdlib.h>

enum { KEPT_MAX = 4096, RECORDS_BYTES_MAX = 256, KEPT_MS = 1000 };

struct first_append {
    uint64_t until;
    uint64_t syncs_asked;  // The host's count when it came. It is unhurried only while that is unchanged.
    bool is_unhurried;
    uint32_t node;
    uint32_t len;
    struct consensus_msg msg;
    _Alignas(RECORD_ALIGN) uint8_t records[];
};

bool host_first_append_keep(struct host *h, uint32_t node, const struct consensus_msg *m, struct span records)
{
    if (m->term != 1 || m->index != 0 || m->count == 0 || m->commit != 0 || m->asks_lease ||
        records.len > RECORDS_BYTES_MAX || map_count(&h->first_appends) >= KEPT_MAX ||
        map_get(&h->first_appends, m->group)) {
        return false;
    }
    struct first_append *a = mem_alloc(sizeof(*a) + records.len);
    a->until = host_now(h) + KEPT_MS * NS_PER_MS;
    a->node = node;
    a->syncs_asked = h->syncs_asked;
    a->is_unhurried = h->current_is_unhurried;
    a->len = (uint32_t)records.len;
    a->msg = *m;
    memcpy(a->records, records.ptr, records.len);
    map_put(&h->first_appends, m->group, a);
    return true;
}

void host_first_append_deliver(struct group *g)
{
    struct first_append *a = map_remove(&g->host->first_appends, g->id);
    if (a && a->msg.to == g->replica_id && !group_is_gone(g) && !(g->flags & GROUP_INSTALLING)) {
        g->host->current_is_unhurried = a->is_unhurried && a->syncs_asked == g->host->syncs_asked;
        host_step(g, a->node, &a->msg, span_of(a->records, a->len));
        g->host->current_is_unhurried = false;
    }
    free(a);
}

void host_first_appends_expire(struct host *h, uint64_t now)
{
    uint32_t pos = 0;
    for (struct first_append *a; (a = map_next(&h->first_appends, &pos, NULL, NULL)) && a->until <= now;) {
        free(map_remove(&h->first_appends, a->msg.group));
    }
}

void host_first_appends_deinit(struct host *h)
{
    host_first_appends_expire(h, UINT64_MAX);
    map_deinit(&h->first_appends);
}
