// SPDX-License-Identifier: Apache-2.0
// The time is the wall clock plus an offset, which is 0 on a healthy host. Each reading is compared with the
// monotonic clock, so a step of the wall clock has no effect even before the owner has noticed it.
#include "node/base/cluster_time.h"
#include "node/base/units.h"
#include <stdlib.h>

struct reading {
    int64_t wall_ms, mono_ms;
};

static bool is_set(const struct clock *c)
{
    return c->cluster != NULL && c->cluster->shared_is_set;
}

static struct reading read_clocks(const struct clock *c)
{
    const int64_t wall_ms = clock_wall_ms(c);
    return (struct reading){wall_ms, (int64_t)(clock_mono_ns(c) / NS_PER_MS)};
}

// If the two offsets are of different settings, the result is the time of one of them.
static int64_t time_at(const struct cluster_time *t, struct reading r)
{
    const int64_t by_wall = r.wall_ms + t->shared_wall_offset_ms;
    const int64_t by_mono = r.mono_ms + t->shared_mono_offset_ms;
    return llabs(by_wall - by_mono) <= CLUSTER_TIME_STEP_MS ? by_wall : by_mono;
}

static bool is_torn(const struct cluster_time *t, uint32_t version)
{
    return version % 2 != 0 || version != t->shared_version;
}

bool cluster_time_is_known(const struct clock *c)
{
    return c->cluster == NULL || !c->cluster->shared_is_unknown;
}

int64_t cluster_time_ms(const struct clock *c)
{
    return is_set(c) ? time_at(c->cluster, read_clocks(c)) : clock_wall_ms(c);
}

int64_t cluster_time_date_ms(const struct clock *c)
{
    return is_set(c) && c->cluster->shared_is_alone ? clock_wall_ms(c) : cluster_time_ms(c);
}

int64_t cluster_time_timer_ms(const struct clock *c)
{
    if (!is_set(c)) {
        return clock_wall_ms(c);
    }
    const struct reading r = read_clocks(c);
    for (;;) {
        const uint32_t version = c->cluster->shared_version;
        const int64_t ms = time_at(c->cluster, r) + c->cluster->shared_setback_ms;
        if (!is_torn(c->cluster, version)) {
            return ms;
        }
    }
}

// After a backward correction the same stamp can be given twice. It then has the lower of its two ages.
static int64_t age_at(const struct cluster_time *t, int64_t now_ms, int64_t stamp_ms)
{
    int64_t age_ms = now_ms - stamp_ms;
    for (uint32_t i = 0; i < t->shared_periods_count; i++) {
        const struct cluster_time_period *p = &t->shared_periods[i];
        if (stamp_ms < p->from_ms || stamp_ms > p->to_ms) {
            continue;
        }
        const int64_t shifted_ms = now_ms - stamp_ms - p->shift_ms;
        if (shifted_ms < age_ms || age_ms < -CLUSTER_TIME_FUTURE_MS) {
            age_ms = shifted_ms;
        }
    }
    return age_ms;
}

int64_t cluster_time_age_ms(const struct clock *c, int64_t stamp_ms)
{
    // A stamp may come from a backup, and must not make the caller's sums overflow.
    const int64_t stamp_max = INT64_MAX / 4;
    if (stamp_ms > stamp_max || stamp_ms < -stamp_max) {
        return stamp_ms > 0 ? -stamp_max : stamp_max;
    }
    if (!is_set(c)) {
        return clock_wall_ms(c) - stamp_ms;
    }
    const struct reading r = read_clocks(c);
    for (;;) {
        const uint32_t version = c->cluster->shared_version;
        const int64_t age_ms = age_at(c->cluster, time_at(c->cluster, r), stamp_ms);
        if (!is_torn(c->cluster, version)) {
            return age_ms;
        }
    }
}

// ---- setting ----

static void set_period(struct cluster_time_period *p, int64_t from_ms, int64_t to_ms, int64_t shift_ms)
{
    p->from_ms = from_ms;
    p->to_ms = to_ms;
    p->shift_ms = shift_ms;
}

// A full table forgets its second period, because the first has all that was stored before the start.
static void end_period(struct cluster_time *t, const struct cluster_time_setting *s)
{
    struct cluster_time_period *all = t->shared_periods;
    if (t->shared_periods_count == CLUSTER_TIME_PERIODS) {
        for (uint32_t i = 2; i < CLUSTER_TIME_PERIODS; i++) {
            set_period(&all[i - 1], all[i].from_ms, all[i].to_ms, all[i].shift_ms);
        }
        t->shared_periods_count--;
    }
    // Other threads go on stamping while the correction is being made.
    const int64_t to_ms = s->time_ms - s->correction_ms + CLUSTER_TIME_STEP_MS;
    set_period(&all[t->shared_periods_count++], s->keeps_from_ms, to_ms, 0);
    for (uint32_t i = 0; i < t->shared_periods_count; i++) {
        all[i].shift_ms += s->correction_ms;
    }
}

void cluster_time_set(struct cluster_time *t, const struct cluster_time_setting *s)
{
    const bool is_correction = s->correction_ms != 0;
    t->shared_version += is_correction;
    if (s->keeps_ages) {
        end_period(t, s);
    }
    if (s->correction_ms < 0) {
        t->shared_setback_ms -= s->correction_ms;
    }
    t->shared_wall_offset_ms = s->time_ms - s->wall_ms;
    t->shared_mono_offset_ms = s->time_ms - s->mono_ms;
    t->shared_version += is_correction;
    t->shared_is_alone = s->is_alone;
    t->shared_is_set = true;
    t->shared_is_unknown = !s->is_known;
}
