// SPDX-License-Identifier: Apache-2.0
// set_offset stores a consumer's offset in a stream, and reads it back, since storing has no answer.
#include "node/mgmt/messages/message_filter.h"
#include "node/mgmt/parse.h"
#include "node/mgmt/streams/stream_request.h"
#include <stdlib.h>

static uint64_t wanted_offset(struct mgmt_request *r)
{
    return strtoull(request_arg(r, 2), NULL, 10);
}

static void on_stored(void *ctx, enum rc rc, bool is_known, uint64_t offset)
{
    struct mgmt_request *r = ctx;
    if (rc != RC_OK) {
        mgmt_queue_done(r, rc, "the stream has no leader");
    } else if (!is_known) {
        mgmt_fail(r, RC_CONFLICT, EXIT_SOFTWARE, "the stream has not stored the offset");
    } else if (offset != wanted_offset(r)) {
        mgmt_fail(r, RC_CONFLICT, EXIT_SOFTWARE,
                  "a consumer has stored another offset; stop it and try again");
    } else {
        mgmt_answer(r, json_pack("{s:i, s:s, s:{s:s, s:I}}", "exit", EXIT_OK, "message", "Done", "object",
                                 "reference", request_arg(r, 1), "offset", (json_int_t)offset));
    }
}

static void on_stats(void *ctx, enum rc rc, const struct stream_stats *stats)
{
    struct mgmt_request *r = ctx;
    if (rc != RC_OK) {
        mgmt_stream_unavailable(r, rc);
        return;
    }
    const uint64_t highest = stats->committed_end > 0 ? stats->committed_end - 1 : 0;
    if (wanted_offset(r) > highest) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "offset must be at most %llu, where the stream ends, not '%s'",
                  (unsigned long long)highest, request_arg(r, 2));
        return;
    }
    const uint64_t stream = request_stream(r, request_arg(r, 0));
    if (stream) {
        stream_store_offset(request_streams(r), stream, request_name(r, 1), wanted_offset(r));
        stream_query_offset(request_streams(r), stream, request_name(r, 1), on_stored, r);
    }
}

static void set_offset(struct mgmt_request *r)
{
    uint64_t offset;
    if (!request_require(r, ACCESS_READ, "queue", request_name(r, 0)) || !request_has_known_parameters(r)) {
        return;
    }
    if (!mgmt_parse_number(request_arg(r, 2), INT64_MAX, &offset)) {
        mgmt_fail(r, RC_INVALID, EXIT_USAGE,
                  "Error (argument validation): offset must be a whole number, not '%.200s'",
                  request_arg(r, 2));
        return;
    }
    const uint64_t stream = request_referenced_stream(r, request_name(r, 1));
    if (stream) {
        stream_query_stats(request_streams(r), stream, 0, request_left_ms(r), on_stats, r);
    }
}

static const struct mgmt_op ops[] = {
    {.name = "set_offset",
     .run = set_offset,
     .usage = "STREAM REFERENCE OFFSET",
     .help = "Sets the offset that is stored in a stream under a consumer's name. Stop the consumer first.",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_IN_VHOST | MGMT_CHANGES | MGMT_KEEPS_METADATA | MGMT_OVER_URL},
};
MGMT_SUBJECT(mgmt_set_offset_ops, "Streams", ops);
