// SPDX-License-Identifier: Apache-2.0
// What a purge or a deletion would remove from some queues, by kind of message (docs/reference/plans.md).
//
// Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

enum removal { REMOVAL_PURGE, REMOVAL_DELETION };

struct removal_plan;
// The queues must be in the request's vhost.
struct removal_plan *removal_plan_create(struct mgmt_request *r, enum removal removal);
void removal_plan_add(struct removal_plan *p, const struct broker_queue *q);  // NULL adds nothing.
// Asks the queues for their figures, answers the request with "cuts", and destroys the plan. Every queue that
// was added has a cut, even if it is empty.
void removal_plan_answer(struct removal_plan *p);
