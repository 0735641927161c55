// SPDX-License-Identifier: Apache-2.0
#include "node/link/numbers.h"

static struct number_range *ranges_of(const struct number_set *s, size_t *count)
{
    *count = s->ranges.len / sizeof(struct number_range);
    return (struct number_range *)s->ranges.ptr;
}

void number_set_add_range(struct number_set *s, struct number_range r)
{
    size_t count;
    struct number_range *ranges = ranges_of(s, &count);
    assert(count == 0 || r.first > ranges[count - 1].last);
    s->count += r.last - r.first + 1;
    if (count > 0 && ranges[count - 1].last + 1 == r.first) {
        ranges[count - 1].last = r.last;
    } else {
        buf_bytes(&s->ranges, &r, sizeof(r));
    }
}

bool number_set_take(struct number_set *s, uint64_t first, uint64_t last, struct number_range *out)
{
    size_t count, at = 0;
    struct number_range *ranges = ranges_of(s, &count);
    for (size_t end = count; at < end;) {
        const size_t middle = (at + end) / 2;
        if (ranges[middle].last < first) {
            at = middle + 1;
        } else {
            end = middle;
        }
    }
    if (at == count || first > last || ranges[at].first > last) {
        return false;
    }
    const struct number_range found = ranges[at];
    *out = (struct number_range){first > found.first ? first : found.first,
                                 last < found.last ? last : found.last};
    s->count -= out->last - out->first + 1;
    if (out->first > found.first && out->last < found.last) {
        buf_extend(&s->ranges, sizeof(found));
        ranges = (struct number_range *)s->ranges.ptr;
        memmove(&ranges[at + 1], &ranges[at], (count - at) * sizeof(found));
        ranges[at].last = out->first - 1;
        ranges[at + 1].first = out->last + 1;
    } else if (out->first > found.first) {
        ranges[at].last = out->first - 1;
    } else if (out->last < found.last) {
        ranges[at].first = out->last + 1;
    } else {
        memmove(&ranges[at], &ranges[at + 1], (count - at - 1) * sizeof(found));
        s->ranges.len -= sizeof(found);
    }
    return true;
}

uint64_t number_set_lowest(const struct number_set *s, uint64_t otherwise)
{
    return s->count > 0 ? ((const struct number_range *)s->ranges.ptr)->first : otherwise;
}

void number_window_add(struct number_window *w, uint64_t number, uint64_t value)
{
    if (number_window_count(w) == 0) {
        w->first = number;
    }
    assert(number == w->first + number_window_count(w));
    buf_u64(&w->values, value);
}

void number_window_drop_below(struct number_window *w, uint64_t number)
{
    const uint64_t count = number_window_count(w);
    const uint64_t dropped = number <= w->first ? 0 : number - w->first < count ? number - w->first : count;
    w->first += dropped;
    w->dropped += dropped;
    if (w->dropped > 0 && w->dropped >= count - dropped) {
        buf_consume(&w->values, w->dropped * sizeof(uint64_t));
        w->dropped = 0;
    }
}
