// SPDX-License-Identifier: Apache-2.0
// Purges and deletions, and the messages that each of them can have removed.
#include "node/base/minmax.h"
#include "tests/sim/clients/run.h"

struct removal *ledger_begin_removal(struct ledger *l, const struct sink *sink)
{
    if (l->removals_count == REMOVALS_MAX) {
        return NULL;
    }
    struct removal *r = &l->removals[l->removals_count++];
    *r = (struct removal){.run = l->run, .sink = sink, .until_ns = UINT64_MAX, .messages_max = UINT32_MAX};
    return r;
}

void ledger_end_removal(struct removal *r, uint64_t linger_ns)
{
    assert(r->until_ns == UINT64_MAX);
    r->linger_ns = linger_ns;
    r->until_ns = run_now(r->run) + linger_ns;
}

void ledger_extend_removals(struct ledger *l)
{
    const uint64_t now = run_now(l->run);
    const uint64_t fault_ns = world_last_fault_ns(l->run->world, RUN_FAILURES | RUN_ALARMS, 0);
    for (struct removal *r = l->removals; r < l->removals + l->removals_count; r++) {
        if (r->linger_ns > 0 && r->until_ns + RUN_TICK_NS >= now && fault_ns != 0) {
            r->until_ns = max_u64(r->until_ns, fault_ns + max_u64(r->linger_ns, RUN_RECOVERY_NS));
        }
    }
}

bool ledger_is_removing(const struct ledger *l)
{
    for (const struct removal *r = l->removals; r < l->removals + l->removals_count; r++) {
        if (r->until_ns >= run_now(l->run)) {
            return true;
        }
    }
    return false;
}

// A message that was sent afterwards, or that a later subscription has got, was not removed.
static bool can_have_removed(const struct removal *r, const struct message *m, const struct sink *sink)
{
    return r->sink == sink && max_u64(m->sent_ns, m->copies[sink->index].present_ns) <= r->until_ns;
}

// Choosing the one that ended first leaves the most for other messages.
bool ledger_charge_removal(const struct ledger *l, const struct message *m, const struct sink *sink,
                           struct removal_charges *charges)
{
    const struct removal *first = NULL;
    for (uint32_t i = 0; i < l->removals_count; i++) {
        const struct removal *r = &l->removals[i];
        const bool is_possible = can_have_removed(r, m, sink) && charges->messages[i] < r->messages_max;
        if (is_possible && (!first || r->until_ns < first->until_ns)) {
            first = r;
        }
    }
    if (first) {
        charges->messages[first - l->removals]++;
    }
    return first != NULL;
}
