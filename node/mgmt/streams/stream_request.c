// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/streams/stream_request.h"
#include "node/broker/queues.h"

struct stream_service *request_streams(struct mgmt_request *r)
{
    return stream_service_of(r->mgmt->queues);
}

uint64_t request_stream(struct mgmt_request *r, const char *name)
{
    struct broker_vhost *v = request_vhost(r);
    if (!v) {
        return 0;
    }
    const uint64_t stream = broker_stream_find(v, span_str(name));
    const struct broker_queue *q = broker_queue_find(v, span_str(name));
    if (!q) {
        mgmt_fail(r, RC_NOT_FOUND, EXIT_DATAERR, "stream '%s' was not found in virtual host '%s'", name,
                  request_option(r, "vhost", "/"));
    } else if (stream == 0) {
        mgmt_fail(r, RC_INVALID, EXIT_UNAVAILABLE, "'%s' is a %s queue, not a stream", name,
                  queue_type_name(q->type));
    }
    return stream;
}

uint64_t request_referenced_stream(struct mgmt_request *r, struct span reference)
{
    if (reference.len == 0 || reference.len > STREAM_REFERENCE_MAX) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "a reference has 1 to %d bytes", STREAM_REFERENCE_MAX);
        return 0;
    }
    return request_stream(r, request_arg(r, 0));
}

void mgmt_stream_unavailable(struct mgmt_request *r, enum rc rc)
{
    mgmt_error(r, EXIT_UNAVAILABLE,
               rc == RC_NOT_FOUND ? "The stream does not exist" : "The stream is not available");
}
