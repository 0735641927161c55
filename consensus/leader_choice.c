// SPDX-License-Identifier: Apache-2.0
#include "consensus/leader_choice.h"

static int compare_logs(const struct voter_report *a, const struct voter_report *b)
{
    if (a->last_epoch != b->last_epoch) {
        return a->last_epoch < b->last_epoch ? -1 : 1;
    }
    return (a->last_index > b->last_index) - (a->last_index < b->last_index);
}

enum voter_verdict leader_choice_judge(const struct quorum *q, const struct voter_report *voters,
                                       uint32_t count, uint32_t position, enum choice_risk risk)
{
    const struct voter_report *own = &voters[position];
    uint32_t silent = 0, reported = 0, vouching = 0, lost_power = 0;
    bool is_best = true;
    for (uint32_t i = 0; i < count; i++) {
        const struct voter_report *v = &voters[i];
        silent += v->standing == VOTER_SILENT;
        if (v->standing == VOTER_SILENT || v->standing == VOTER_GONE) {
            continue;
        }
        const int order = compare_logs(v, own);
        reported++;
        vouching += v->standing == VOTER_COMPLETE && order <= 0;
        lost_power += v->standing == VOTER_INCOMPLETE && v->last_index > 0;
        is_best &= order < 0 || (order == 0 && v->rank >= own->rank);
    }
    if (quorum_can_elect(q, count, vouching)) {
        return is_best ? VOTER_SHOULD_LEAD : VOTER_MAY_LEAD;
    }
    // Without that proof, the best log leads once nobody is left to wait for. Empty replicas do not count as
    // having lost power, because a majority of them would replace the whole stream by nothing.
    const bool may_go_on = silent == 0 ||
                           (risk == CHOICE_RISK_POWER_LOSS && quorum_can_elect(q, count, lost_power)) ||
                           (risk == CHOICE_RISK_ANY && quorum_can_elect(q, count, reported));
    return is_best && may_go_on ? VOTER_SHOULD_LEAD : VOTER_WAIT;
}
