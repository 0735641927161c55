// SPDX-License-Identifier: Apache-2.0
// One of the methods that a static shovel sends before it starts, such as
// {"method": "queue.bind", "queue": "q", "exchange": "x"}. The fields have their names in AMQP 0-9-1.
#pragma once
#include "node/link/end.h"
#include <jansson.h>

// Returns false, with the reason in `why`, if the value is not valid. A queue without a name is `last_queue`.
// The request points into that, the value and `arguments`, whose content is replaced.
MUST_USE bool shovel_declaration_read(const json_t *value, struct span last_queue, struct link_request *out,
                                      struct buf *arguments, struct buf *why);
