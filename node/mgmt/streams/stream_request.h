// SPDX-License-Identifier: Apache-2.0
// What the operations on streams share. Thread: worker 0.
#pragma once
#include "node/mgmt/queues/queue_request.h"
#include "node/queue/stream_admin.h"

// Worker 0's service.
struct stream_service *request_streams(struct mgmt_request *r);

// The id of the stream with this name in the request's vhost. Returns 0 after answering if there is none.
uint64_t request_stream(struct mgmt_request *r, const char *name);
// The same for the first argument. It also refuses a publisher's reference that is empty or too long.
uint64_t request_referenced_stream(struct mgmt_request *r, struct span reference);
// Answers a request whose query has failed.
void mgmt_stream_unavailable(struct mgmt_request *r, enum rc rc);
