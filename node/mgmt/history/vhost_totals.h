// SPDX-License-Identifier: Apache-2.0
// The current counts and rates of vhosts. This does not visit their queues. Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

// The columns of list_vhosts: those from a vhost's record, and those for which the nodes are asked.
#define VHOST_COLUMNS                                                                                        \
    "name description tags default_queue_type protected_from_deletion tracing cluster_state metadata "       \
    "compatibility state"
#define VHOST_TOTALS_COLUMNS                                                                                 \
    "messages messages_details messages_ready messages_ready_details messages_unacknowledged "               \
    "messages_unacknowledged_details recv_oct recv_oct_details send_oct send_oct_details message_stats"

// Takes `totals`, which maps each vhost's name to a JSON object with the VHOST_TOTALS_COLUMNS.
typedef void vhost_totals_fn(void *ctx, json_t *totals);
// Covers the vhosts that the caller may see, or of those only the one with the name `only`, unless that is
// NULL. `done` is called later, by the request's deadline.
void vhost_totals_collect(struct mgmt_request *r, const char *only, vhost_totals_fn *done, void *ctx);
// Costs far less for many vhosts. Here `totals` is one object with the sums of those columns.
void vhost_totals_collect_sum(struct mgmt_request *r, vhost_totals_fn *done, void *ctx);
