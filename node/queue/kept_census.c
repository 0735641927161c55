// SPDX-License-Identifier: Apache-2.0
#include "node/queue/kept_census.h"

enum { FIRST_CLASS_MS = 250 };

int64_t kept_class_end_ms(int64_t at_ms, uint32_t age_class)
{
    if (age_class == 0) {
        return INT64_MAX;
    }
    if (age_class >= KEPT_AGE_CLASSES) {
        return INT64_MIN;
    }
    return at_ms - ((int64_t)FIRST_CLASS_MS << (age_class - 1));
}

void kept_census_add(struct kept_census *to, const struct kept_census *from)
{
    for (int unit = 0; unit < KEPT_UNITS; unit++) {
        for (int i = 0; i < KEPT_AGE_CLASSES; i++) {
            to->amounts[unit][i] += from->amounts[unit][i];
        }
    }
}

uint64_t kept_census_total(const struct kept_census *c, enum kept_unit unit)
{
    uint64_t total = 0;
    for (int i = 0; i < KEPT_AGE_CLASSES; i++) {
        total += c->amounts[unit][i];
    }
    return total;
}

static struct kept_cut cut_for(const uint64_t *amounts, uint64_t excess)
{
    for (uint32_t i = KEPT_AGE_CLASSES; i-- > 0;) {
        if (amounts[i] >= excess) {
            // It is rounded down, because each queue rounds its part up to a whole message.
            const uint32_t share = (uint32_t)((unsigned __int128)excess * KEPT_SHARE_ALL / amounts[i]);
            return (struct kept_cut){.age_class = i, .share = share > 0 ? share : 1};
        }
        excess -= amounts[i];
    }
    return (struct kept_cut){.age_class = 0, .share = KEPT_SHARE_ALL};
}

static bool is_deeper(struct kept_cut a, struct kept_cut b)
{
    return a.age_class != b.age_class ? a.age_class < b.age_class : a.share > b.share;
}

struct kept_cut kept_census_cut(const struct kept_census *c, const uint64_t excess[KEPT_UNITS])
{
    struct kept_cut deepest = {.age_class = KEPT_AGE_CLASSES};
    for (int unit = 0; unit < KEPT_UNITS; unit++) {
        if (excess[unit] == 0) {
            continue;
        }
        const struct kept_cut cut = cut_for(c->amounts[unit], excess[unit]);
        if (is_deeper(cut, deepest)) {
            deepest = cut;
        }
    }
    deepest.at_ms = c->at_ms;
    return deepest;
}
