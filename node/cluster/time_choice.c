// SPDX-License-Identifier: Apache-2.0
// Each step first carries the time across any step of the own wall clock. Then it looks for a source that may
// correct the time. Without one, the time runs on.
#include "node/cluster/time_choice.h"
#include "consensus/quorum.h"
#include <assert.h>
#include <stdlib.h>

enum {
    // A heartbeat can be this late, so a wall clock that is this close to the source may be exactly right.
    OWN_CLOCK_MS = 1000,
    JITTER_MS = 500,  // Smaller corrections would only follow the network's delays.
};

struct source {
    enum time_state state;  // What the time is if it is taken. TIME_UNKNOWN: there is no source.
    int64_t time_ms;
    int64_t hold_ms;  // How long a large correction is held back.
};

void time_choice_init(struct time_choice *c, int64_t wall_ms, int64_t mono_ms)
{
    *c = (struct time_choice){.wall_ms = wall_ms, .mono_ms = mono_ms};
}

// The two clocks may differ in speed by a fifth.
static void cancel_step(struct time_choice *c, const struct time_input *in)
{
    const int64_t passed_ms = in->mono_ms - c->mono_ms;
    const int64_t step_ms = in->wall_ms - c->wall_ms - passed_ms;
    assert(passed_ms >= 0);
    if (llabs(step_ms) > CLUSTER_TIME_STEP_MS + passed_ms / 5) {
        c->offset_ms -= step_ms;
    }
    if (llabs(c->offset_ms) <= JITTER_MS) {
        c->offset_ms = 0;
    }
    c->wall_ms = in->wall_ms;
    c->mono_ms = in->mono_ms;
}

// ---- sources ----

struct walls {
    uint32_t count;
    int64_t ms[TIME_PEERS_MAX + 1];  // Ascending.
};

static void add_wall(struct walls *w, int64_t ms)
{
    uint32_t at = w->count++;
    for (; at > 0 && w->ms[at - 1] > ms; at--) {
        w->ms[at] = w->ms[at - 1];
    }
    w->ms[at] = ms;
}

// Of two in the middle it gives the earlier one, which deletes less.
static int64_t median(const struct walls *w)
{
    return w->ms[(w->count - 1) / 2];
}

// Leaves out the clocks that are earlier than a time that has already passed, unless all of them are.
static int64_t median_since(const struct walls *w, int64_t passed_ms)
{
    struct walls later = {0};
    for (uint32_t i = 0; i < w->count; i++) {
        if (w->ms[i] + TIME_AGREE_MS >= passed_ms) {
            add_wall(&later, w->ms[i]);
        }
    }
    return median(later.count > 0 ? &later : w);
}

// Such a majority always includes the median.
static bool has_majority(const struct walls *w, uint32_t clocks)
{
    const uint32_t majority = quorum_majority(clocks);
    for (uint32_t i = 0; clocks > 1 && i + majority <= w->count; i++) {
        if (w->ms[i + majority - 1] - w->ms[i] <= TIME_AGREE_MS) {
            return true;
        }
    }
    return false;
}

// The peer in the highest state, and of several the earliest. A node that starts has only new links, so
// their heartbeats cannot be old.
static struct source best_peer(const struct time_choice *c, const struct time_input *in)
{
    struct source best = {0};
    for (const struct time_peer *p = in->peers; p < in->peers + in->peers_count; p++) {
        const bool is_better = p->state > best.state || (p->state == best.state && p->time_ms < best.time_ms);
        if (is_better && (p->is_recent || c->state == TIME_UNKNOWN)) {
            best = (struct source){.state = p->state, .time_ms = p->time_ms};
        }
    }
    return best;
}

static bool has_waited(struct time_choice *c, int64_t wait_ms)
{
    if (c->wait_until_ms == 0) {
        c->wait_until_ms = c->mono_ms + wait_ms;
    }
    return c->mono_ms >= c->wait_until_ms;
}

static struct source find_source(struct time_choice *c, const struct time_input *in)
{
    struct walls walls = {.count = 1, .ms = {in->wall_ms}};
    for (uint32_t i = 0; i < in->peers_count; i++) {
        if (in->peers[i].is_recent) {
            add_wall(&walls, in->peers[i].wall_ms);
        }
    }
    // The hold outlasts a heartbeat, so two clocks that are wrong one after the other are no majority.
    if (has_majority(&walls, in->clocks)) {
        return (struct source){TIME_AGREED, median(&walls),
                               c->state == TIME_AGREED ? TIME_MAJORITY_HOLD_MS : 0};
    }
    const struct source peer = best_peer(c, in);
    if (peer.state > c->state) {
        return peer;
    }
    if (c->state != TIME_UNKNOWN) {
        return in->clocks == 1 ? (struct source){c->state, in->wall_ms, TIME_ALONE_HOLD_MS}
                               : (struct source){0};
    }
    if (in->clocks > 0 && in->has_leader &&
        (walls.count == in->clocks || has_waited(c, TIME_START_WAIT_MS))) {
        return (struct source){.state = TIME_ASSUMED, .time_ms = median_since(&walls, in->saved_ms)};
    }
    return (struct source){0};
}

// ---- corrections ----

static int64_t correction_for(const struct time_choice *c, int64_t time_ms)
{
    const int64_t offset_ms = time_ms - c->wall_ms;
    if (llabs(offset_ms) <= (c->offset_ms == 0 ? OWN_CLOCK_MS : JITTER_MS)) {
        return -c->offset_ms;
    }
    return llabs(offset_ms - c->offset_ms) <= JITTER_MS ? 0 : offset_ms - c->offset_ms;
}

static bool must_hold(struct time_choice *c, int64_t correction_ms, int64_t hold_ms)
{
    if (hold_ms == 0 || llabs(correction_ms - c->held_offset_ms) > TIME_AGREE_MS) {
        c->wait_until_ms = 0;
    }
    c->held_offset_ms = correction_ms;
    return !has_waited(c, hold_ms);
}

static void follow(struct time_choice *c, struct source source, struct cluster_time_setting *out)
{
    assert(source.state >= c->state);
    const int64_t correction_ms = correction_for(c, source.time_ms);
    const bool is_large = c->state != TIME_UNKNOWN && llabs(correction_ms) > TIME_AGREE_MS;
    if (is_large && must_hold(c, correction_ms, source.hold_ms)) {
        return;
    }
    // Only a majority that moves an agreed time forward makes things older.
    if (is_large && (out->is_alone || c->state == TIME_ASSUMED || correction_ms < 0)) {
        out->keeps_ages = true;
        out->keeps_from_ms =
            out->is_alone && !c->was_corrected ? INT64_MIN : c->period_from_ms - TIME_AGREE_MS;
    }
    out->correction_ms = correction_ms;
    c->offset_ms += correction_ms;
    if (is_large || c->state == TIME_UNKNOWN) {
        c->period_from_ms = c->wall_ms + c->offset_ms;
    }
    c->was_corrected |= is_large && out->is_alone;
    c->wait_until_ms = 0;
    c->state = source.state;
}

struct cluster_time_setting time_choice_step(struct time_choice *c, const struct time_input *in)
{
    assert(in->peers_count <= TIME_PEERS_MAX);
    assert(in->clocks == 0 || in->clocks > in->peers_count);
    struct cluster_time_setting out = {
        .wall_ms = in->wall_ms, .mono_ms = in->mono_ms, .is_alone = in->clocks == 1};
    cancel_step(c, in);
    const struct source source = find_source(c, in);
    if (source.state != TIME_UNKNOWN) {
        follow(c, source, &out);
    } else if (c->state != TIME_UNKNOWN) {
        c->wait_until_ms = 0;
    }
    out.time_ms = in->wall_ms + c->offset_ms;
    out.is_known = c->state != TIME_UNKNOWN;
    return out;
}
