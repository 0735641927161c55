// SPDX-License-Identifier: Apache-2.0
// What one step of a move or a replay has put into one queue, and what the queue has dropped for it. A real
// run takes the drops from the queue's own counters, and a dry run predicts them. Pure; any thread.
#pragma once
#include "node/base/escape.h"
#include "node/mgmt/messages/room.h"
#include <jansson.h>

struct target_account {
    uint64_t group;
    struct room room;
    bool is_measured;
    uint64_t planned_count, planned_bytes;  // By all steps of a dry run, of which the queue knows nothing.
    uint64_t sent;                          // By this step, or planned by it.
    uint64_t pushed_out;                    // Messages that the length limit has removed, or will.
    uint64_t expired;                       // Copies that have expired, or will before anybody takes them.

    // The dead letters that other queues are going to pass on to this one. They are not part of `room`.
    uint64_t coming_count, coming_bytes;
    uint64_t planned_coming_count, planned_coming_bytes;  // Those that are the copies of a dry run.
    uint64_t overflowing;                                 // Copies that will not fit as dead letters.
    uint64_t crowding;                                    // Copies that take the place of a dead letter.
    struct escaped_name largest_feeder;                   // The queue that holds most of them, or empty.

    // For the notices.
    const char *lifetime;              // Unless it is NULL, the queue is deleted "when its node stops".
    struct escaped_name limited_next;  // A queue with a length limit that gets the expired copies, or empty.

    // At the last measurement.
    struct {
        uint64_t sent, held, pushed_out, expired;
    } last;
};

// `planned` is what target_account_report has put under that name in the step before, or NULL.
void target_account_init(struct target_account *a, uint64_t group, struct room room, json_t *planned);
bool target_account_is_known(const struct target_account *a);  // It has the counts that it needs.
void target_account_measure(struct target_account *a, const struct queue_info *info);

bool target_account_admits(const struct target_account *a, uint64_t size, bool accepts_loss);
void target_account_send(struct target_account *a, uint64_t size);
void target_account_plan(struct target_account *a, uint64_t size);  // As if every loss were accepted.
// Notes dead letters that wait in other queues.
void target_account_expect(struct target_account *a, uint64_t count, uint64_t bytes);
// Whether one more message fits beside all dead letters that are expected.
bool target_account_has_spare_room(const struct target_account *a, uint64_t size);
// Notes a copy that will come as a dead letter, and counts as a loss unless it fits.
void target_account_expect_copy(struct target_account *a, uint64_t size, bool is_plan);
// Before a copy is sent or planned: it counts as a loss if it leaves no room for a dead letter.
void target_account_count_crowding(struct target_account *a, uint64_t size);
bool target_account_has_lost(const struct target_account *a);

// "queue 'q' is at its length limit, ..." for a room with a limit, and the same for one with an expiry.
json_t *target_limit_text(const struct room *r, const char *name);
json_t *target_expiry_text(const struct room *r, const char *name);
// Adds to a step's "losses", "notices" and "planned". `name` is escaped.
void target_account_report(const struct target_account *a, const char *name, json_t *result);
// As the last one, for a copy that would not fit into this queue as a dead letter.
void target_account_report_overflow(const struct target_account *a, const char *name, json_t *result);
// The same for a copy that would take the place of a dead letter.
void target_account_report_crowded(const struct target_account *a, const char *name, json_t *result);
// Sets a step's "full", "is_draining" and "can_be_accepted", for a copy that was not admitted.
void target_account_report_full(const struct target_account *a, const char *name, bool accepts_loss,
                                json_t *result);
