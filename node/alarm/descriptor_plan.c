// SPDX-License-Identifier: Apache-2.0
#include "node/alarm/descriptor_plan.h"
#include "node/base/minmax.h"
#include <assert.h>

enum {
    PROCESS_FIXED = 17,  // Log files, the lock, the executors, libuv's and the HTTP server's own, and /proc.
    PER_LOOP = 6,        // Two epoll instances, two wake-ups and a pipe.
    OTHER_LOOPS = 2,     // The admin and HTTP threads.
    STORAGE = 46,        // The disk's 32 spares, the WAL's open files, and LMDB with a snapshot.
    PER_STREAM = 2,      // A segment and its index.
    STREAMS_MAX = 64,
    PEERS_MIN = 2,            // A single node can be joined while clients hold all that they may.
    PER_PEER = 4,             // The control lane in both directions, and the lookup of its name.
    PER_PEER_AND_WORKER = 6,  // The log, session and bulk lanes in both directions.
    GREETINGS_MAX = 256,
    TOOLS = 24,
    PER_LOGIN_SERVICE = 128,
    LINKS_MAX = 1024,
    RESERVE_MAX = 8192,
};

struct descriptor_plan descriptor_plan_make(uint32_t limit, const struct descriptor_needs *needs)
{
    assert(needs->workers > 0);
    struct descriptor_plan p = {
        .limit = limit,
        .process =
            needs->inherited + PROCESS_FIXED + needs->listeners + PER_LOOP * (needs->workers + OTHER_LOOPS),
        .storage = STORAGE,
        .streams = PER_STREAM * max_u32(needs->workers, min_u32(limit / 64, STREAMS_MAX)),
        .peers = max_u32(needs->peers, PEERS_MIN) * (PER_PEER + PER_PEER_AND_WORKER * needs->workers),
        .greetings = min_u32(limit / 16, GREETINGS_MAX),
        .tools = TOOLS,
        .logins = min_u32(needs->login_services * PER_LOGIN_SERVICE, limit / 4),
        .links = min_u32(limit / 64, LINKS_MAX),
    };
    const uint32_t shares =
        p.process + p.storage + p.streams + p.peers + p.greetings + p.tools + p.logins + p.links;
    // A generous limit also leaves a margin for nodes that join later, or that have more workers.
    const uint32_t reserved = max_u32(shares, min_u32(limit / 8, RESERVE_MAX));
    if (reserved + DESCRIPTOR_CLIENTS_MIN <= limit) {
        p.clients = limit - reserved;
    } else {
        p.clients = DESCRIPTOR_CLIENTS_MIN;
        p.missing = reserved + DESCRIPTOR_CLIENTS_MIN - limit;
    }
    assert(shares + p.clients <= limit + p.missing);
    return p;
}
