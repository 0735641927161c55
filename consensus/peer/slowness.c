// SPDX-License-Identifier: Apache-2.0
// A node steps back only if a majority of the cluster is far quicker, so trouble that all share moves
// nothing. A single long wait leaves the figures before the patience has run out.
#include "consensus/peer/slowness.h"
#include "consensus/quorum.h"
#include "node/base/minmax.h"
#include "node/base/moves.h"
#include "node/base/units.h"
#include <assert.h>
#include <stdio.h>
#include <string.h>

enum {
    FAR_SLOWER = 8,  // Times the peers' delay. Half of that keeps a node slow.
    LATEST_SAMPLES = 3,
    USUAL_SAMPLES = 75,
    USUAL_SAMPLE_US_MAX = 1000000,
    PROBE_MS = 3 * SLOWNESS_SAMPLE_MS,
    PATIENCE_S = 4,
    RECOVERY_S = 10,
    DOUBLINGS_MAX = 5,
    RELAPSE_S = 600,  // A node that is slow again within this time must be well for twice as long.
};
static_assert(SLOWNESS_SAMPLES * SLOWNESS_SAMPLE_MS + 1000 < PATIENCE_S * 1000, "one wait moves nothing");

// Shorter delays are not worth an election.
static const uint64_t HARMLESS_US[SLOW_CAUSES] = {
    [SLOW_THREADS] = 100000, [SLOW_DISK] = 50000, [SLOW_NETWORK] = 200000};

void slowness_add_sample(struct slowness *s, const uint64_t delay_us[SLOW_CAUSES])
{
    memcpy(s->samples_us[s->next_sample], delay_us, sizeof(s->samples_us[0]));
    s->next_sample = (s->next_sample + 1) % SLOWNESS_SAMPLES;
    for (int cause = 0; cause < SLOW_CAUSES; cause++) {
        uint64_t sum_us = 0;
        for (int i = 0; i < SLOWNESS_SAMPLES; i++) {
            sum_us += s->samples_us[i][cause];
        }
        s->report.delay_us[cause] = sum_us / SLOWNESS_SAMPLES;
        uint64_t *usual_us = &s->report.usual_us[cause];
        sum_us = *usual_us * (USUAL_SAMPLES - 1) + min_u64(delay_us[cause], USUAL_SAMPLE_US_MAX);
        *usual_us = slowness_steps_back(&s->report) ? 0 : sum_us / USUAL_SAMPLES;
    }
}

// ---- Comparing ----

static uint64_t worst_delay_us(const struct slow_report *r)
{
    return max_u64(r->delay_us[SLOW_THREADS], max_u64(r->delay_us[SLOW_DISK], r->delay_us[SLOW_NETWORK]));
}

static bool is_stalled(const struct slowness *s, const struct slow_view *v, enum slow_cause cause)
{
    if (cause == SLOW_THREADS) {
        return s->report.stopped_worker != 0;
    }
    return cause == SLOW_DISK && v->is_disk_stalled;
}

// A node that has stepped back stays there as long as any peer is quicker, because it is no better once
// another peer has died. Sets the report's cause if the answer is yes.
static bool is_slower(struct slowness *s, const struct slow_view *v, enum slow_cause cause)
{
    const bool is_back = slowness_steps_back(&s->report);
    const uint64_t own_us = s->report.delay_us[cause] * (s->report.state == SLOWNESS_SLOW ? 2 : 1);
    if (own_us < HARMLESS_US[cause]) {
        return false;
    }
    uint32_t quicker = 0;
    uint64_t peers_us = 0;
    for (uint32_t i = 0; i < v->peers_count; i++) {
        const struct slow_peer *p = &v->peers[i];
        // Nodes that take turns at being slow share their trouble.
        const uint64_t usual_us = is_stalled(s, v, cause) ? 0 : p->report.usual_us[cause];
        if (max_u64(p->report.delay_us[cause], usual_us) <= own_us / FAR_SLOWER &&
            worst_delay_us(&p->report) <= own_us / 2) {
            quicker++;
            peers_us = max_u64(peers_us, p->report.delay_us[cause]);
        }
    }
    if (quicker < (is_back ? 1 : quorum_majority(v->members))) {
        return false;
    }
    s->report.cause = cause;
    s->report.peers_us = peers_us;
    return true;
}

static bool find_cause(struct slowness *s, const struct slow_view *v)
{
    if (v->judges_only_stalled_disk) {
        return (v->is_disk_stalled || !slowness_steps_back(&s->report)) && is_slower(s, v, SLOW_DISK);
    }
    return is_slower(s, v, SLOW_THREADS) || is_slower(s, v, SLOW_DISK) || is_slower(s, v, SLOW_NETWORK);
}

// Only a minority may step back, and the slowest nodes come first.
static bool is_displaced(const struct slowness *s, const struct slow_view *v)
{
    const uint64_t own_us = worst_delay_us(&s->report);
    uint32_t worse = 0;
    for (uint32_t i = 0; i < v->peers_count; i++) {
        const struct slow_peer *p = &v->peers[i];
        const uint64_t us = worst_delay_us(&p->report);
        worse +=
            slowness_steps_back(&p->report) && (us > own_us || (us == own_us && p->node_id < v->node_id));
    }
    return worse + 1 + quorum_majority(v->members) > v->members;
}

// ---- The states ----

static void move(struct slowness *s, enum slow_state to)
{
    static const uint32_t moves[] = {
        [SLOWNESS_WELL] = MOVE_TO(SLOWNESS_SUSPECTED),
        [SLOWNESS_SUSPECTED] = MOVE_TO(SLOWNESS_WELL) | MOVE_TO(SLOWNESS_SLOW),
        [SLOWNESS_SLOW] = MOVE_TO(SLOWNESS_SLOW) | MOVE_TO(SLOWNESS_RECOVERING) | MOVE_TO(SLOWNESS_WELL),
        [SLOWNESS_RECOVERING] =
            MOVE_TO(SLOWNESS_SLOW) | MOVE_TO(SLOWNESS_RECOVERING) | MOVE_TO(SLOWNESS_WELL),
    };
    assert(move_is_allowed(moves, s->report.state, to));
    s->report.state = to;
    s->suspicion_ns = 0;
}

static uint64_t patience_ns(const struct slowness *s)
{
    return PATIENCE_S * NS_PER_S << s->patience_doublings;
}

// A wait stays in the mean for longer than it lasts, so two or three of them could use up the patience.
static bool is_still_delayed(const struct slowness *s)
{
    for (uint32_t back = 1; back <= LATEST_SAMPLES; back++) {
        const uint32_t at = (s->next_sample + SLOWNESS_SAMPLES - back) % SLOWNESS_SAMPLES;
        if (s->samples_us[at][s->report.cause] >= HARMLESS_US[s->report.cause]) {
            return true;
        }
    }
    return false;
}

// Even after a stall, idle peers need the time to find out whether their disks are as slow.
static bool has_lasted(const struct slowness *s, const struct slow_view *v)
{
    if (is_stalled(s, v, s->report.cause)) {
        const uint64_t probe_ns =
            PROBE_MS * NS_PER_MS + s->report.delay_us[s->report.cause] * 1000 / FAR_SLOWER;
        return s->suspicion_ns >= min_u64(probe_ns, PATIENCE_S * NS_PER_S);
    }
    return !v->judges_only_stalled_disk && s->suspicion_ns >= patience_ns(s);
}

static void judge_suspected(struct slowness *s, const struct slow_view *v, uint64_t passed_ns,
                            uint64_t now_ns)
{
    s->suspicion_ns += is_still_delayed(s) ? passed_ns : 0;
    if (has_lasted(s, v)) {
        const bool is_relapse = s->slow_ns != 0 && now_ns < s->slow_ns + RELAPSE_S * NS_PER_S;
        s->recovery_doublings = is_relapse ? min_u32(s->recovery_doublings + 1, DOUBLINGS_MAX) : 0;
        s->slow_ns = now_ns;
        move(s, SLOWNESS_SLOW);
    }
    s->suspicion_ns = min_u64(s->suspicion_ns, patience_ns(s));
}

// If the load itself makes a node slow, it follows the leaders, and the nodes displace each other in turn.
// Each round of that doubles their patience.
static void judge_stepped_back(struct slowness *s, const struct slow_view *v, bool has_cause, uint64_t now_ns)
{
    if (is_displaced(s, v)) {
        s->displaced_ns = now_ns;
        s->patience_doublings = min_u32(s->patience_doublings + 1, DOUBLINGS_MAX);
        move(s, SLOWNESS_WELL);
    } else if (has_cause) {
        s->slow_ns = now_ns;
        move(s, SLOWNESS_SLOW);
    } else if (now_ns < s->slow_ns + (RECOVERY_S * NS_PER_S << s->recovery_doublings)) {
        move(s, SLOWNESS_RECOVERING);
    } else {
        move(s, SLOWNESS_WELL);
    }
}

void slowness_judge(struct slowness *s, const struct slow_view *v, uint64_t now_ns)
{
    assert(v->peers_count < v->members);
    assert(now_ns >= s->judged_ns);
    const uint64_t passed_ns = min_u64(now_ns - s->judged_ns, NS_PER_S);
    const bool has_cause = find_cause(s, v);
    s->judged_ns = now_ns;
    if (slowness_steps_back(&s->report)) {
        judge_stepped_back(s, v, has_cause, now_ns);
    } else if (s->report.state == SLOWNESS_WELL) {
        if (now_ns >= s->displaced_ns + 2 * patience_ns(s)) {
            s->patience_doublings = 0;
        }
        if (has_cause) {
            move(s, SLOWNESS_SUSPECTED);
        }
    } else if (has_cause) {
        judge_suspected(s, v, passed_ns, now_ns);
    } else if (s->suspicion_ns > passed_ns) {
        s->suspicion_ns -= passed_ns;
    } else {
        move(s, SLOWNESS_WELL);
    }
}

// ---- For operators ----

const char *slowness_cause_name(enum slow_cause cause)
{
    static const char *const names[] = {
        [SLOW_THREADS] = "threads", [SLOW_DISK] = "disk", [SLOW_NETWORK] = "network"};
    return names[cause];
}

void slowness_describe(const struct slow_report *r, char text[SLOWNESS_TEXT_BYTES])
{
    static const char *const subjects[] = {[SLOW_THREADS] = "its threads answer after",
                                           [SLOW_DISK] = "its syncs take",
                                           [SLOW_NETWORK] = "its round trips take"};
    if (r->stopped_worker != 0) {
        // The mean of a wait that goes on is half of the samples behind.
        const double behind_ms = (SLOWNESS_SAMPLES - 1) * SLOWNESS_SAMPLE_MS / 2.0;
        snprintf(text, SLOWNESS_TEXT_BYTES, "its thread worker-%u has not run for %.0f s", r->stopped_worker,
                 (double)r->delay_us[SLOW_THREADS] / 1e6 + behind_ms / 1e3);
    } else {
        snprintf(text, SLOWNESS_TEXT_BYTES, "%s %.0f ms, against %.1f ms on its peers", subjects[r->cause],
                 (double)r->delay_us[r->cause] / 1e3, (double)r->peers_us / 1e3);
    }
}
