// SPDX-License-Identifier: Apache-2.0
// The order within message groups (docs/reference/message-groups.md). Each route of a grouped sink is one
// group.
//
// A delivery proves that the broker has committed the end of every earlier message of its group. That holds
// whatever fails, and whichever consumers get the messages.
#include "tests/sim/clients/run.h"

// Whether the queue has certainly put both into one group, and in this order.
static bool is_predecessor(const struct ledger *l, const struct sink *sink, const struct message *p,
                           const struct message *m)
{
    const uint64_t ended_ns = l->sinks[sink->index].groups_ended_ns;
    const bool has_group = ended_ns == 0 || (m->state == MESSAGE_CONFIRMED && m->confirmed_ns < ended_ns &&
                                             !m->is_fragile && !p->is_fragile);
    return has_group && p->route == m->route && p->publisher == m->publisher && p->epoch == m->epoch &&
           p->state == MESSAGE_CONFIRMED && p->sends == 1 && m->sends == 1 && !p->is_will && !m->is_will;
}

void ledger_check_group(struct ledger *l, const struct message *m, const struct sink *sink)
{
    uint32_t unsettled = 1;
    for (uint32_t i = 0; i + 1 < m->id; i++) {
        struct message *p = l->messages[i];
        const struct copy *copy = &p->copies[sink->index];
        if (!is_predecessor(l, sink, p, m)) {
            continue;
        }
        if (copy->is_accepted || copy->is_discarded) {
            if (sink->group_concurrency == 1 && copy->final_ns == 0) {
                ledger_finalize(l, p, sink, run_now(l->run));
                world_count(l->run->world, "group_orders", 1);
            }
        } else if (!ledger_may_be_lost(l, p, sink) && ++unsettled > sink->group_concurrency) {
            sim_violation(l->run->sim, "%s delivers message %u before message %u of its group is settled",
                          sink->name, m->id, p->id);
            return;
        }
    }
}
