// SPDX-License-Identifier: Apache-2.0
// Host names to addresses, on a thread of its own for each name: nobody waits for it who does not want to.
//
// libuv's pool would do the looking up, but neither its loop nor the process ends before it has an answer, and
// that may take many seconds.
#pragma once
#include "node/base/rc.h"
#include <netinet/in.h>
#include <stdint.h>

enum { LOOKUP_ADDRS_MAX = 8 };

struct lookup_answer {
    uint32_t count;  // 0: there is no such name, or nobody could be asked.
    struct sockaddr_in6 addrs[LOOKUP_ADDRS_MAX];  // Big enough for either family. With the port asked for.
};

// Starts the thread that looks names up when no other can be started. Call it once, before any lookup.
MUST_USE enum rc lookup_start_spare(void);
// Begins. `*fd` becomes readable when lookup_end has something to say; closing it instead gives the lookup up, at any
// time. RC_SYSTEM: no descriptor or thread is to be had. Any thread.
MUST_USE enum rc lookup_begin(const char *host, uint16_t port, int *fd);
// Takes the answer and closes `fd`.
void lookup_end(int fd, struct lookup_answer *out);
// How many threads of the process are looking a name up, including those that were given up.
uint32_t lookup_running(void);
