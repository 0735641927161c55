// SPDX-License-Identifier: Apache-2.0
// Notices messages that an earlier run may have stored already.
//
// A run that loses its connection leaves up to SOURCE_PREFETCH messages in both brokers, at the end of
// Warren's queue, and a copy leaves all of them. The source marks those as redelivered. Nothing tells such a
// message from another with the same body, so the move stops before it.
#pragma once
#include "node/base/map.h"
#include "node/tools/migrate/migration.h"

#define REPEATS_FAILURE                                                                                      \
    "the source has redelivered messages whose bodies Warren's queue has already. An interrupted run or a "  \
    "copy may have stored them. Delete them in one of the brokers, or give --accept-loss to move them even " \
    "if they then arrive twice"

struct repeats {
    bool is_active;     // A zeroed one suspects nothing.
    struct map bodies;  // The keys of the bodies at both ends of Warren's queue.
};

// Reads those from the queue. Returns an error answer or NULL.
json_t *repeats_load(struct repeats *r, struct migration *m, json_t *queue);
void repeats_deinit(struct repeats *r);
// A checksum of a body's length and its start.
uint64_t repeats_key(struct span body);
// Whether Warren has a message with that key.
bool repeats_include(const struct repeats *r, uint64_t key);
