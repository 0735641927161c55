// SPDX-License-Identifier: Apache-2.0
// Whether this node is far slower than its peers (decision 44). Each node measures itself, sends the figures
// with its heartbeats, and compares them with those that it hears. Its verdict travels the same way, so all
// nodes agree on it. docs/reference/clustering.md states the rules.
//
// Pure: time and measurements come in as arguments. Owner thread: worker 0.
#pragma once
#include <stddef.h>
#include <stdint.h>

enum {
    SLOWNESS_SAMPLE_MS = 200,  // Between two samples.
    SLOWNESS_SAMPLES = 10,     // A figure is the mean of so many.
    SLOWNESS_STALL_MS = 1500,  // One wait of this length needs no further proof.
    SLOWNESS_TEXT_BYTES = 160,
};

// The values of these two are sent in heartbeats. A frozen process also seems to have a slow disk and
// network, so the first cause that applies is named.
enum slow_cause { SLOW_THREADS, SLOW_DISK, SLOW_NETWORK, SLOW_CAUSES };
enum slow_state {
    SLOWNESS_WELL,
    SLOWNESS_SUSPECTED,  // It is slower, but has not been for long. Nothing moves.
    SLOWNESS_SLOW,
    SLOWNESS_RECOVERING,  // It keeps up again, but has not for long, and still leads nothing.
    SLOWNESS_STATES,
};

// What a node says about itself.
struct slow_report {
    enum slow_state state;
    enum slow_cause cause;  // Unless it is well.
    uint64_t
        delay_us[SLOW_CAUSES];  // How long work waits for a worker, for a sync, and for the nearest peer.
    uint64_t usual_us[SLOW_CAUSES];  // The same over about 15 s. It is 0 while the node has stepped back.
    uint64_t peers_us;               // The quicker peers' delay for `cause`.
    uint32_t stopped_worker;         // One that has not run for SLOWNESS_STALL_MS, or 0.
    bool has_busy_links;             // Round trips may be long merely because a link is full.
};

struct slow_peer {
    uint32_t node_id;
    struct slow_report report;
};

struct slow_view {
    uint32_t node_id;
    uint32_t members;               // Of the cluster, with this node.
    const struct slow_peer *peers;  // Those that are alive.
    uint32_t peers_count;
    bool is_disk_stalled;  // A write has been waiting for SLOWNESS_STALL_MS.
    bool judges_only_stalled_disk;
};

// Zeroed, it describes a node that is well.
struct slowness {
    struct slow_report report;
    uint64_t samples_us[SLOWNESS_SAMPLES][SLOW_CAUSES];
    uint32_t next_sample;
    uint64_t judged_ns;
    uint64_t suspicion_ns;  // Grows while it is slower than its peers, and shrinks while it is not.
    uint64_t slow_ns;       // When it was last found slow.
    uint64_t displaced_ns;  // When it last had to count as well because other nodes were worse, or 0.
    uint32_t patience_doublings, recovery_doublings;
};

void slowness_add_sample(struct slowness *s, const uint64_t delay_us[SLOW_CAUSES]);
void slowness_judge(struct slowness *s, const struct slow_view *view, uint64_t now_ns);

static inline bool slowness_steps_back(const struct slow_report *r)
{
    return r->state == SLOWNESS_SLOW || r->state == SLOWNESS_RECOVERING;
}

const char *slowness_cause_name(enum slow_cause cause);
// Writes a clause such as "its syncs take 300 ms, against 2 ms on its peers".
void slowness_describe(const struct slow_report *r, char text[SLOWNESS_TEXT_BYTES]);
