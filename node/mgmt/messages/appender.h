// SPDX-License-Identifier: Apache-2.0
// Appends one batch to a queue or a stream without routing it, and tells which parts were confirmed.
// Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"
#include "node/queue/stream.h"

enum append_end { APPEND_CONFIRMED, APPEND_REFUSED, APPEND_DELETED, APPEND_UNREACHABLE, APPEND_TIMED_OUT };

struct append_result {
    enum append_end end;  // What went wrong first, if anything.
    struct span
        confirmed;  // For each part with an outcome, from the first on: 1 if it was confirmed, else 0.
    uint64_t confirmed_count;
};
typedef void appender_fn(void *ctx, const struct append_result *result);

struct appender;
struct appender *appender_to_queue(struct mgmt_request *r, const struct broker_queue *q);
void appender_message(struct appender *a, const struct queue_publish *p);

// With a `reference`, the stream drops the entries whose sequences it already has.
struct appender *appender_to_stream(struct mgmt_request *r, uint64_t stream, struct span reference);
void appender_entry(struct appender *a, const struct stream_entry *entry);
void appender_copy(struct appender *a, struct span encoded);  // As stream_publish_copy.

// Ends the batch, in the turn that began it. `done` is called later, by the request's deadline, and the
// appender is then freed.
void appender_finish(struct appender *a, appender_fn *done, void *ctx);
