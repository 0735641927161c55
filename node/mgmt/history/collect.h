// SPDX-License-Identifier: Apache-2.0
// The samples of some objects, collected from all nodes.
//
// The internal verb "history_samples SUBJECT" does this for a front end. Its context has "ranges" (range.h)
// and "objects", which are [vhost, name] for queues and exchanges and names for the rest. It answers with the
// "objects" that history_collect gives, and with "complete_ms" (node_totals_complete_ms). Objects that the
// caller may not see have no samples.
#pragma once
#include "node/mgmt/history/range.h"
#include "node/mgmt/operation.h"

enum history_subject {
    HISTORY_OF_QUEUES,  // Their keys are group ids.
    HISTORY_OF_EXCHANGES,
    HISTORY_OF_CONNECTIONS,
    HISTORY_OF_CHANNELS,
    HISTORY_OF_NODES,
    HISTORY_OF_VHOSTS,
    // These two have vhosts as keys, and give one object. The verb fills in the caller's vhosts, and answers
    // with the second if the caller lacks the monitoring tag.
    HISTORY_OF_CLUSTER,  // The lengths of the vhosts and the counters of the nodes.
    HISTORY_OF_VHOST_SUM,
    HISTORY_SUBJECTS,
};
extern const char *const history_subject_names[HISTORY_SUBJECTS];
enum history_subject history_subject_find(const char *name);  // HISTORY_SUBJECTS if there is none.
static inline bool history_subject_is_sum(enum history_subject subject)
{
    return subject == HISTORY_OF_CLUSTER || subject == HISTORY_OF_VHOST_SUM;
}

// Without ranges, these are the samples.
enum { HISTORY_NOW, HISTORY_TICK_END, HISTORY_TICK_START, HISTORY_CURRENT_SAMPLES };

// Takes both arrays. `objects` has an entry for each key: null if no node knows the object, or else a JSON
// object of names (fields.h) and arrays of samples, newest first. A name that it lacks has only zeros. The
// lengths of a queue are an exception: those that are absent or null equal the current length.
// `missing` has the names of the running nodes that gave no samples. `settled_ms` is the wall-clock time
// from which on no node's part was left out for its absence (absences.h).
typedef void history_collected_fn(void *ctx, json_t *objects, json_t *missing, int64_t settled_ms);
// Takes `keys` and `ranges`, which may be NULL. `done` is called later, by the request's deadline.
void history_collect(struct mgmt_request *r, enum history_subject subject, json_t *keys, json_t *ranges,
                     history_collected_fn *done, void *ctx);

// Adds to the sample at a position of a JSON array, or appends it.
void history_add_sample(json_t *samples, size_t position, uint64_t value);
