// SPDX-License-Identifier: Apache-2.0
// The state of a running shovel. For the files of node/link/shovel only.
#pragma once
#include "node/base/units.h"
#include "node/link/headers.h"
#include "node/link/numbers.h"
#include "node/link/shovel/definition.h"

#define SHOVEL_OFFSET "x-stream-offset"
enum { SHOVEL_CHECK_MS = 1000 };

// Clients cannot ask for a queue's type, so it is inferred: a stream's deliveries have an offset, and only a
// stream accepts a consumer that names one.
enum source_kind { SOURCE_UNKNOWN, SOURCE_PROBED, SOURCE_QUEUE, SOURCE_LOG };

// Where a shovel is in a stream. A stream redelivers nothing, so to retry messages the shovel reads it again
// from the first of them, and passes over those that have arrived.
struct shovel_position {
    bool is_known;              // `next` is.
    uint64_t next;              // Above every offset that has been forwarded.
    uint64_t read;              // Above the last offset that the present consumer has delivered.
    struct number_set failed;   // Offsets that wait for a retry.
    struct number_set retried;  // Offsets that the present consumer is to forward again.
    bool is_retrying;           // That has not ended yet.
};

struct shovel {
    struct link *link;
    struct shovel_definition definition;
    struct link_end *source, *destination, *probe;
    struct buf queue;  // The source queue or address.
    bool is_source_ready, is_destination_ready, is_running;
    bool awaits_destination;  // It is blocked, so the shovel has not begun to consume.
    bool is_rewinding;        // The consumer is being replaced, and its deliveries are ignored.
    bool has_read;            // There has been a delivery.
    bool is_finishing;        // It takes no more messages.
    bool is_expired;          // Likewise, because src-delete-after-duration is over.
    bool is_over;             // It has failed, finished or completed.
    enum source_kind source_kind;
    struct shovel_position position;

    // The delivery tag and the offset of each publish, from the oldest one without an outcome.
    struct number_window tags, offsets;
    struct number_set droppable;  // Those of them that are passed over if they have no route.
    uint64_t unconfirmed;
    int64_t remaining;  // Messages that must still arrive before the shovel deletes itself; -1: no end.
    uint64_t forwarded, unreported;
    uint64_t unrouted;  // Of those forwarded, the ones that had no route.

    // Deliveries that have failed or were ignored stay unsettled until a retry.
    bool has_failures, is_retry_due;
    bool is_ignoring;   // Deliveries are ignored until then.
    uint32_t retry_ms;  // The present backoff; 0 while all is well.
    uint32_t empty_checks;
    uint64_t forwarded_at_check;
    // UINT64_MAX: not set.
    uint64_t retry_at, ignore_at, save_at, check_at, delete_at;

    struct link_edit edit;
    struct buf forward_table, shown_name;
    struct buf hashed, rewritten;
    struct convert_buffers converted;
    struct evp_md_ctx_st *digest;
    char id[32];
};

// start.c
void shovel_start(struct link *l);
void shovel_stop(struct link *l);
void shovel_consume(struct shovel *s);
void shovel_probe(struct shovel *s);
void shovel_fail(struct shovel *s, const char *why);

// flow.c
void shovel_on_deliver(void *ctx, struct link_end *end, const struct link_delivery *d);
void shovel_on_confirmed(void *ctx, struct link_end *end, uint64_t first, uint64_t last,
                         enum link_outcome outcome);
// Pauses or resumes the source, and does whatever was waiting for the publishes to be confirmed.
void shovel_update(struct shovel *s);
void shovel_finish(struct link *l);
// Sets the link's timer after one of the times has changed.
void shovel_arm(struct shovel *s);
void shovel_wake(struct link *l);
void shovel_save(struct shovel *s);
// The first offset that has not arrived. `position.is_known` must be set.
uint64_t shovel_resume_offset(const struct shovel *s);
void shovel_describe(const struct shovel *s, json_t *row);

// message.c
void shovel_prepare_headers(struct shovel *s);
// Gives the message as it is published. `offset` is only read for a stream. It is valid until the second
// function is called.
struct link_message shovel_rewrite(struct shovel *s, const struct link_message *m, uint64_t offset);
void shovel_rewrite_end(struct shovel *s);
// Whether a message must stay at the source if the destination has no route for it.
bool shovel_needs_route(const struct shovel *s, const struct link_message *published);
void shovel_message_deinit(struct shovel *s);

static inline uint64_t shovel_after(const struct shovel *s, uint64_t ms)
{
    return clock_mono_ns(s->link->context->clock) + ms * NS_PER_MS;
}
