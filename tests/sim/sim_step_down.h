// SPDX-License-Identifier: Apache-2.0
// Every leader of a host gives up at once, as one does whose proposals are stuck.
#pragma once
#include "consensus/host/host_core.h"

static inline void sim_step_down_all(struct host *h)
{
    uint32_t pos = 0;
    struct group *g;
    while ((g = map_next(&h->map, &pos, NULL, NULL)) != NULL) {
        struct consensus_status st;
        g->ops->status(g->replica, &st);
        if (st.role == ROLE_LEADER && st.config->count > 1 && !group_is_gone(g)) {
            struct consensus_out out;
            consensus_out_reset(&out);
            g->ops->step_down(g->replica, host_now(h), &out);
            group_execute(g, &out, span_of(NULL, 0), 0);
        }
    }
}
