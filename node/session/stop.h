// SPDX-License-Identifier: Apache-2.0
// What every planned stop does for clients that use no confirms (docs/start/guarantees.md, "Without
// confirms"): a shutdown, a drain, and the closing of a vhost for a promotion or a cutover.
//
// Such a client publishes a result and then acknowledges its job, and the two go to different queues. So a
// stop takes these steps:
//
//   1. session_stop: the socket is no longer read, the frames that were read are handled, and the connection
//      is closed. That comes as early as it can, since the client's further publishes are lost until it
//      knows.
//   2. The stop waits until session_unstored finds that the queues have applied all of it.
//   3. Only then do queues freeze, move or end.
//
// A shutdown can also take a queue away from the clients of other nodes. Those nodes store what their clients
// have published so far (session_unstored_before_stop). From then on stopped_queues.h applies.
//
// Thread: the worker's.
#pragma once
#include "node/session/session.h"

enum {
    STOP_INPUT_MS = 5000,   // Frames that still wait after so long are dropped, with all that follow them.
    STOP_STORE_MS = 10000,  // A node that shuts down waits so long for step 2.
};

// Says that this node has begun to shut down or to drain, or has been revived. Its clients are not closed at
// the same moment, so from that beginning none of them may get a job that another has had to give back.
void session_service_set_leaving(struct session_service *s, bool is_leaving);

// Step 1. It does nothing if the session is stopping or closing already. The deliveries that the client holds
// go back without counting as failed. `reason` is copied.
void session_stop(struct session *session, enum session_stop cause, const char *reason);
// The same for all sessions of the worker. Returns how many there are.
uint32_t session_stop_all(struct session_service *s, const char *reason);

// What has been read from clients, and has not been applied by their queues.
struct unstored {
    uint64_t sessions;    // Step 1 is not over for them.
    uint64_t publishes;   // At most so many.
    uint64_t settling;    // Queues that have yet to apply the acknowledgements of a client that has left.
    uint64_t leaderless;  // Further publishes. Their queue has no majority, so waiting may be in vain.
};
// Adds those of the vhost to `sum`, or with NULL those of all vhosts.
void session_unstored(struct session_service *s, const struct span *vhost, struct unstored *sum);
// Notes that this run of another node is shutting down. Adds the publishes without confirms that were
// outstanding at the first such call, and still are.
void session_unstored_before_stop(struct session_service *s, uint32_t node_id, uint64_t incarnation,
                                  struct unstored *sum);
