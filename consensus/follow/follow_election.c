// SPDX-License-Identifier: Apache-2.0
#include "consensus/follow/follow_election.h"

static int compare_logs(const struct follow_report *a, const struct follow_report *b)
{
    if (a->last_epoch != b->last_epoch) {
        return a->last_epoch < b->last_epoch ? -1 : 1;
    }
    return (a->last_index > b->last_index) - (a->last_index < b->last_index);
}

enum follow_verdict follow_judge(const struct follow_report *voters, uint32_t count, uint32_t position,
                                 enum follow_risk risk)
{
    const struct follow_report *own = &voters[position];
    uint32_t silent = 0, reported = 0, vouching = 0, lost_power = 0;
    bool is_best = true;
    for (uint32_t i = 0; i < count; i++) {
        const struct follow_report *v = &voters[i];
        silent += v->standing == FOLLOW_SILENT;
        if (v->standing == FOLLOW_SILENT || v->standing == FOLLOW_GONE) {
            continue;
        }
        const int order = compare_logs(v, own);
        reported++;
        vouching += v->standing == FOLLOW_COMPLETE && order <= 0;
        lost_power += v->standing == FOLLOW_INCOMPLETE && v->last_index > 0;
        is_best &= order < 0 || (order == 0 && v->rank >= own->rank);
    }
    if (vouching > count / 2) {
        return is_best ? FOLLOW_SHOULD_LEAD : FOLLOW_MAY_LEAD;
    }
    // Without that proof, the best log leads once nobody is left to wait for. Empty replicas do not count as
    // having lost power, because a majority of them would replace the whole stream by nothing.
    const bool may_go_on = silent == 0 || (risk == FOLLOW_RISK_POWER_LOSS && lost_power > count / 2) ||
                           (risk == FOLLOW_RISK_ANY && reported > count / 2);
    return is_best && may_go_on ? FOLLOW_SHOULD_LEAD : FOLLOW_WAIT;
}
