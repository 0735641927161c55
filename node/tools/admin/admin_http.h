// SPDX-License-Identifier: Apache-2.0
// Sends a request of rabbitmqadmin, and waits for the answer.
#pragma once
#include "node/tools/admin/admin_request.h"

// Appends the body of a successful answer to `answer`. False: the reason is in `why`.
MUST_USE bool admin_http_send(const struct admin_options *o, const struct admin_request *r,
                              struct buf *answer, struct buf *why);
