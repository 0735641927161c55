// SPDX-License-Identifier: Apache-2.0
// Messages that a quorum queue of the source holds without counting them as ready: delayed retries, and dead
// letters that wait for their target. Only its statistics show them, and those are some seconds old.
#pragma once
#include "node/tools/migrate/migration.h"

bool hidden_are_possible(const struct migration *m, json_t *queue);

struct hidden_wait {
    uint64_t current_at_ms;  // From then on, the statistics are of the closed vhost.
    uint64_t deadline_ms;
};
struct hidden_wait hidden_wait_begin(const struct migration *m);
// Pauses and returns true while such messages may remain. At the deadline it reports their queues.
bool hidden_wait_goes_on(struct migration *m, const struct hidden_wait *wait);
