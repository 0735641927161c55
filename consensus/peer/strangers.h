// SPDX-License-Identifier: Apache-2.0
// The nodes of other clusters that have lately shaken hands with this one, for doctor. They know the secret,
// so they were most likely meant to be in the same cluster. Thread: that of the net.
#pragma once
#include "consensus/peer/hello.h"

struct peer_net;

enum { STRANGERS_MAX = 8 };  // A further one takes the place of the one that has been silent for longest.

struct strangers {
    struct stranger {
        char name[PEER_NAME_MAX + 1];
        uint64_t seen_ns;  // Monotonic; 0 in a free place.
    } items[STRANGERS_MAX];
};

void strangers_note(struct strangers *s, const char *name, uint64_t now_ns);
// Those that have been seen in the last few seconds. A node that goes on dialling is always among them.
void peer_net_each_stranger(struct peer_net *n, void (*each)(void *ctx, const char *name), void *ctx);
