// SPDX-License-Identifier: Apache-2.0
// Chooses the cluster's time from the clocks that a node can see (docs/internals/time.md).
//
// It is pure: the clocks come in, and a setting for node/base/cluster_time.h goes out.
#pragma once
#include "node/base/cluster_time.h"

enum {
    TIME_PEERS_MAX = 256,
    TIME_AGREE_MS = 2000,          // Wall clocks agree if they are at most this far apart.
    TIME_HEARD_MS = 1000,          // A peer's clock counts for this long after its heartbeat.
    TIME_START_WAIT_MS = 5000,     // For absent peers, once a starting node could otherwise serve clients.
    TIME_MAJORITY_HOLD_MS = 3000,  // How long a majority must insist on another time.
    TIME_ALONE_HOLD_MS = 60000,    // The same for the wall clock of a lone node.
};

// It only ever rises.
enum time_state {
    TIME_UNKNOWN,  // The node is starting.
    TIME_ASSUMED,  // No majority of clocks has confirmed it.
    TIME_AGREED,   // A majority has, here or on the peer from which it was taken.
};

struct time_peer {
    int64_t wall_ms, time_ms;  // As they are now.
    enum time_state state;
    bool is_recent;  // Its heartbeat is known not to have been delayed.
};

struct time_input {
    int64_t wall_ms, mono_ms;
    uint32_t clocks;   // Of the whole cluster, heard or not. It is 0 while the members are not known.
    bool has_leader;   // The metadata store has one.
    int64_t saved_ms;  // A time that a majority confirmed before this start, or 0.
    uint32_t peers_count;
    struct time_peer peers[TIME_PEERS_MAX];  // Those that are heard.
};

struct time_choice {
    enum time_state state;
    int64_t wall_ms, mono_ms;  // At the last step.
    int64_t offset_ms;         // The cluster's time minus the wall clock.
    int64_t period_from_ms;    // The time after the last large correction, or when it became known.
    bool was_corrected;        // The node has followed a step of its wall clock while it was alone.
    int64_t wait_until_ms;     // On the monotonic clock, or 0. It ends the wait at the start, or a hold.
    int64_t held_offset_ms;    // The correction that is being held back.
};

void time_choice_init(struct time_choice *c, int64_t wall_ms, int64_t mono_ms);
// Call it at least once a second.
struct cluster_time_setting time_choice_step(struct time_choice *c, const struct time_input *in);
