// SPDX-License-Identifier: Apache-2.0
// The series (series.h) of vhosts, connections, channels and the lengths of queues. Those of a queue's
// messages and of an exchange are in metrics.h. node/mgmt/history adds up the parts of all workers and nodes.
//
// Thread: each worker has its own.
#pragma once
#include "node/base/metrics.h"

// The first fields are those of enum metrics_flow.
enum history_message { HISTORY_CONFIRM = METRICS_FLOW, HISTORY_RETURN, HISTORY_DROP, HISTORY_MESSAGE_FIELDS };
struct history_messages {
    struct time_series series;
    uint64_t totals[HISTORY_MESSAGE_FIELDS];
};

enum history_direction { HISTORY_RECEIVED, HISTORY_SENT, HISTORY_DIRECTIONS };
struct history_bytes {
    struct time_series series;
    uint64_t totals[HISTORY_DIRECTIONS];
};

enum history_length {
    HISTORY_READY,
    HISTORY_UNACKED,
    HISTORY_WAITING,  // Delayed messages, and those that wait to be dead-lettered.
    HISTORY_LENGTHS,
};
struct history_lengths {
    uint64_t of[HISTORY_LENGTHS];
};

// `field` is an enum metrics_flow or an enum history_message.
static inline void history_count_messages(struct history_messages *m, enum series_kind kind, unsigned field,
                                          uint64_t n)
{
    series_touch(&m->series, kind, m->totals, HISTORY_MESSAGE_FIELDS);
    m->totals[field] += n;
}

static inline void history_count_bytes(struct history_bytes *b, enum series_kind kind,
                                       enum history_direction direction, uint64_t n)
{
    series_touch(&b->series, kind, b->totals, HISTORY_DIRECTIONS);
    b->totals[direction] += n;
}

// Series are stored only between these two calls, which include series_start and series_stop.
void history_start(const struct clock *clock, uint64_t bytes_max);
void history_stop(void);

// ---- Vhosts ----

// What this worker's clients did in a vhost, and the lengths of the queues that it leads there.
struct history_vhost {
    struct history_messages messages;
    struct history_bytes bytes;
    struct time_series lengths_series;
    struct history_lengths lengths;
    uint32_t refs;
    struct span name;  // Owned.
};
// The result stays valid until it is released, even if the vhost is deleted. A new vhost of that name has
// another one.
struct history_vhost *history_vhost_hold(struct span name);
void history_vhost_release(struct history_vhost *v);               // Accepts NULL.
const struct history_vhost *history_vhost_find(struct span name);  // NULL if nothing was counted.
void history_vhost_forget(struct span name);                       // The vhost was deleted.
// A queue that this worker leads has changed its share of the vhost's lengths. NULL stands for none.
void history_vhost_lengths(struct span name, const struct history_lengths *before,
                           const struct history_lengths *after);

static inline void history_vhost_count(struct history_vhost *v, unsigned field, uint64_t n)
{
    history_count_messages(&v->messages, SERIES_TOTAL, field, n);
}

// ---- The lengths of queues ----

// Every replica keeps a series from the queue's first change on, so the history outlives a leader.
enum history_role {
    HISTORY_UNRECORDED,  // Before the series began. It has the first lengths that are known.
    HISTORY_FOLLOWER,
    HISTORY_LEADER,
    HISTORY_GONE,  // The replica has left this node.
};
enum { HISTORY_ROLE = HISTORY_LENGTHS, HISTORY_QUEUE_FIELDS };
struct history_queue {
    uint64_t group;
    struct time_series series;
    uint64_t values[HISTORY_QUEUE_FIELDS];  // enum history_length, and an enum history_role.
};

// The replica here has changed by commands of the wall-clock time `stamp_ms`. Old commands, which a replica
// applies after a restart or while it catches up, begin no series. INT64_MAX stands for the present.
void history_queue_changed(uint64_t group, const struct history_lengths *before,
                           const struct history_lengths *after, enum history_role role, int64_t stamp_ms);
// Begins no series either. `lengths` may be NULL if they have not changed.
void history_queue_set(uint64_t group, const struct history_lengths *lengths, enum history_role role);
const struct history_queue *history_queue_find(uint64_t group);  // NULL if it has not changed for a day.
void history_queue_each(void (*each)(void *ctx, const struct history_queue *q), void *ctx);
void history_queue_forget(uint64_t group);  // The queue was deleted.
