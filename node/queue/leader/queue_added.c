// SPDX-License-Identifier: Apache-2.0
// The leader's part in the annotations that consumers add to messages (fifo/queue_fsm_modify.c).
#include "node/base/log.h"
#include "node/message/annotate.h"
#include "node/queue/leader/queue_leader.h"

#define LOG_INTERVAL_NS 10000000000ull

void queue_added_apply(const struct queue_replica *r, uint64_t index, struct span *header, struct span *body,
                       struct buf *storage)
{
    const struct span entries = queue_fsm_added(queue_replica_state(r), index);
    if (entries.len > 0) {
        annotate_message(header, body, entries, r->service->hooks.header_bytes_max, storage);
    }
}

void queue_added_log_dropped(struct queue_replica *r)
{
    const uint64_t now = queue_service_now(r->service);
    if (now >= r->service->added_log_at) {
        r->service->added_log_at = now + LOG_INTERVAL_NS;
        log_warning("%s drops the annotations of an outcome `modified`: it holds %d MiB of them already",
                    queue_lead_title(r).text, QUEUE_ADDED_BYTES_MAX >> 20);
    }
}
