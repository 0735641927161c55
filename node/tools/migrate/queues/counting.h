// SPDX-License-Identifier: Apache-2.0
// RabbitMQ reports zeros for a quorum queue that has no leader or answers late, where Warren reports an
// error. It does wait for the queue when it is asked for a message, so a get shows whether any is ready. A
// consumer of our own shows whether the counts are true.
#pragma once
#include "node/tools/migrate/migration.h"
#include "node/tools/migrate/source.h"

// As source_count, for a count whose zeros are acted on. `s` is open on `queue`, holds no message, and may be
// opened anew. A dry run reads no message, and so confirms nothing.
struct source_counts counting_confirm(struct migration *m, struct source *s, json_t *queue);
