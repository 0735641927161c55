// SPDX-License-Identifier: Apache-2.0
// Forecasts as release 0.8.0 asks for them, so that a declaration before each publish stays fast while the
// cluster is at that release's level. This header and its source file go with the release after 0.9.0.
//
// Such a question names no commands. It follows its worker's publishes to the leader, which counts all that
// it has proposed. The reply says whether it could.
//
// Thread: the service's worker.
#pragma once
#include "node/queue/wire/queue_parts.h"

// Whether a leader of either release would count the session's pending commands correctly in that way.
bool queue_previous_may_ask(const struct queue_session *s);
// At the leader: the last entry that the forecast must count, or 0 if some publish may not be in the log.
uint64_t queue_previous_log_end(const struct queue_replica *r);
