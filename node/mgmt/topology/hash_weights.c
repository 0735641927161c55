// SPDX-License-Identifier: Apache-2.0
// consistent_hash_exchange_ring_state. Warren's consistent hash has no ring (docs/exchanges.md), so this
// shows what the ring would tell: the weight of each destination.
#include "node/broker/exchanges.h"
#include "node/mgmt/listing.h"

static void add_destination(void *ctx, struct span destination, bool is_queue, uint32_t weight)
{
    mgmt_rows_add(ctx, json_pack("{s:o, s:s, s:i}", "destination", json_span(destination), "kind",
                                 is_queue ? "queue" : "exchange", "weight", (int)weight));
}

static void weight_rows(struct mgmt_rows *out)
{
    broker_exchange_weights_each(request_vhost(out->request), span_str(request_arg(out->request, 0)),
                                 add_destination, out);
}

static void ring_state(struct mgmt_request *r)
{
    const struct broker_exchange *x = broker_exchange_find(request_vhost(r), span_str(request_arg(r, 0)));
    if (x && x->type == EXCHANGE_CONSISTENT_HASH) {
        mgmt_listing_run(r);
    } else {
        mgmt_fail(r, RC_NOT_FOUND, EXIT_DATAERR, "Exchange does not exist or is of a different type");
    }
}

static const struct mgmt_listing weights = {.columns = "destination kind weight", .rows = weight_rows};

static const struct mgmt_op ops[] = {
    {.name = "consistent_hash_exchange_ring_state",
     .run = ring_state,
     .listing = &weights,
     .usage = "EXCHANGE",
     .help = "Lists the destinations of a consistent-hash exchange with the weight that counts for each.",
     .banner = "Inspecting consistent hashing ring state for exchange {0} in virtual host '{vhost}'...",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_IN_VHOST},
};
MGMT_SUBJECT(mgmt_hash_weight_ops, "Diagnostics", ops);
