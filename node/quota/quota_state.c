// SPDX-License-Identifier: Apache-2.0
// The levels of a storage quota (quota_state.h).
#include "node/quota/quota_state.h"
#include "node/base/units.h"

enum band { AT_MOST_90, ABOVE_90, FROM_100, FROM_110 };

static enum band band_of(uint64_t used, uint64_t limit)
{
    if (limit == QUOTA_UNLIMITED) {
        return AT_MOST_90;
    }
    const uint64_t tenth = limit / 10 + (limit % 10 != 0);
    if (used >= limit) {
        return used - limit >= tenth ? FROM_110 : FROM_100;
    }
    return used > limit - tenth ? ABOVE_90 : AT_MOST_90;
}

static enum quota_level level_of(enum band band)
{
    if (band == FROM_110) {
        return QUOTA_FAR_OVER;
    }
    return band == FROM_100 ? QUOTA_OVER : QUOTA_WITHIN;
}

// Follows a condition, and returns whether it has been true for so long.
static bool has_lasted(uint64_t *since, bool is_true, uint32_t ms, uint64_t now_ns)
{
    if (!is_true) {
        *since = 0;
        return false;
    }
    if (*since == 0) {
        *since = now_ns + 1;
    }
    return now_ns + 1 - *since >= ms * NS_PER_MS;
}

// Whether a miscounted queue could be the reason why a raise lowers the level, or why it does not.
static bool may_misjudge_raise(const struct quota_state *s, const struct quota_sample *sample,
                               enum quota_level wanted)
{
    if (sample->limits[0] == QUOTA_UNLIMITED && sample->limits[1] == QUOTA_UNLIMITED) {
        return false;
    }
    if (sample->may_miss_queue) {
        return wanted < s->level;
    }
    return sample->may_count_twice && wanted != QUOTA_WITHIN && s->level != QUOTA_WITHIN;
}

// Returns whether a raise, new or waiting, takes effect with this sample.
static bool follow_raise(struct quota_state *s, bool is_new, bool is_in_doubt, uint64_t now_ns)
{
    if (!is_new && s->raise_waits_since == 0) {
        return false;
    }
    if (is_new) {
        s->raise_waits_since = 0;
    }
    if (is_in_doubt && !has_lasted(&s->raise_waits_since, true, QUOTA_HOLD_MS, now_ns)) {
        return false;
    }
    s->raise_waits_since = 0;
    return true;
}

void quota_state_step(struct quota_state *s, const struct quota_sample *sample, uint64_t now_ns)
{
    enum band band = AT_MOST_90;
    bool is_raised = false;
    for (enum quota_key key = 0; (int)key < QUOTA_STORAGE_KEYS; key++) {
        const enum band own = band_of(sample->used[key], sample->limits[key]);
        if (own > band) {
            band = own;
            s->key = key;
        }
        is_raised |= sample->limits[key] > s->limits[key];
        s->limits[key] = sample->limits[key];
    }
    const enum quota_level wanted = level_of(band);
    const bool is_certain = has_lasted(&s->higher_since, wanted > s->level, QUOTA_DOUBT_MS, now_ns);
    const bool has_left_far = has_lasted(&s->below_far_since, band < FROM_110, QUOTA_HOLD_MS, now_ns);
    const bool has_fallen = has_lasted(&s->low_since, band == AT_MOST_90, QUOTA_HOLD_MS, now_ns);
    const bool takes_raise = follow_raise(s, is_raised, may_misjudge_raise(s, sample, wanted), now_ns);
    if (wanted > s->level ? is_certain || !sample->may_count_twice : takes_raise) {
        s->level = wanted;
    } else if (has_fallen) {
        s->level = QUOTA_WITHIN;
    } else if (s->level == QUOTA_FAR_OVER && has_left_far) {
        s->level = QUOTA_OVER;
    }
    // This node has missed the peak, or has started since.
    if (s->level == QUOTA_WITHIN && sample->is_over_elsewhere && band >= ABOVE_90) {
        s->level = QUOTA_OVER;
    }
    assert(s->level == QUOTA_WITHIN || s->limits[0] != QUOTA_UNLIMITED || s->limits[1] != QUOTA_UNLIMITED);
}
