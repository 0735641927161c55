// SPDX-License-Identifier: Apache-2.0
#include "node/broker/placement/only_copy.h"
#include "node/broker/nodes.h"
#include "node/broker/queues.h"

bool broker_queue_is_only_on(struct broker *b, const struct broker_queue *q, uint32_t node_id)
{
    // A replica that does not vote can lack confirmed messages.
    const unsigned incomplete = q->joining | q->filling | q->non_voters | q->lost;
    bool is_there = false;
    for (uint32_t i = 0; i < q->target->members_count; i++) {
        const struct member *m = &q->target->members[i];
        if (q->vacant >> i & 1) {
            continue;
        }
        if (m->node_id == node_id) {
            is_there = true;
        } else if (m->is_voter && !(incomplete >> i & 1) && broker_node_by_id(b, m->node_id)) {
            return false;
        }
    }
    return is_there && q->is_durable;
}
