// SPDX-License-Identifier: Apache-2.0
// Lets a declaration count a channel's publishes without waiting for their commit
// (docs/internals/queue-sessions.md).
//
// Thread: the session's worker.
#pragma once
#include "node/queue/queue.h"

// True if queue_info_renew on this worker will include all that the session has been handed so far, so that
// the caller need not call queue_session_sync first.
bool queue_session_forecast(struct queue_session *s);
