// SPDX-License-Identifier: Apache-2.0
// RabbitMQ reports zeros for a quorum queue that has no leader or answers late, where Warren reports an
// error. A consumer of our own shows whether the counts are true. It has no credit, because a message that is
// given back may exceed its delivery limit.
#pragma once
#include "node/tools/migrate/migration.h"
#include "node/tools/migrate/source.h"

// As source_count, for a count whose zeros are acted on. `s` is open on `queue`. It may call amqp10_connect,
// whose connection must have no link. A dry run adds no consumer, and so confirms nothing.
struct source_counts counting_confirm(struct migration *m, struct source *s, json_t *queue);
bool counting_doubts_zeros(const struct migration *m, json_t *queue);
