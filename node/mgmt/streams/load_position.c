// SPDX-License-Identifier: Apache-2.0
// load_position gives the last sequence that load_messages has stored in a stream under a reference.
#include "node/mgmt/streams/stream_request.h"

static void on_position(void *ctx, enum rc rc, bool is_known, uint64_t sequence)
{
    (void)is_known;
    if (rc == RC_OK) {
        mgmt_object(ctx, json_pack("{s:I}", "sequence", (json_int_t)sequence));
    } else {
        mgmt_stream_unavailable(ctx, rc);
    }
}

static void load_position(struct mgmt_request *r)
{
    const struct span reference = span_str(request_option(r, "reference", ""));
    const uint64_t stream = request_referenced_stream(r, reference);
    if (stream) {
        stream_query_sequence(request_streams(r), stream, reference, on_position, r);
    }
}

static const struct mgmt_op ops[] = {
    {.name = "load_position",
     .run = load_position,
     .usage = "STREAM --reference NAME",
     .flags = MGMT_INTERNAL | MGMT_IN_VHOST},
};
MGMT_SUBJECT(mgmt_load_position_ops, NULL, ops);
