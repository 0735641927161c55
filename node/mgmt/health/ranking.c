// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/health/ranking.h"

static bool goes_before(const struct ranked *other, struct span vhost, struct span name, uint32_t magnitude)
{
    if (magnitude != other->magnitude) {
        return magnitude > other->magnitude;
    }
    const int by_vhost = span_compare(vhost, json_bytes(other->vhost));
    return by_vhost != 0 ? by_vhost < 0 : span_compare(name, json_bytes(other->name)) < 0;
}

static void ranked_deinit(struct ranked *item)
{
    json_decref(item->vhost);
    json_decref(item->name);
    json_decref(item->details);
}

struct ranked *ranking_add(struct ranking *r, struct span vhost, struct span name, uint64_t size)
{
    uint32_t magnitude = 0;
    for (; size > 0; size /= 10) {
        magnitude++;
    }
    r->count++;
    uint32_t at = r->len;
    while (at > 0 && goes_before(&r->items[at - 1], vhost, name, magnitude)) {
        at--;
    }
    if (at == RANKED_MAX) {
        return NULL;
    }
    if (r->len == RANKED_MAX) {
        ranked_deinit(&r->items[--r->len]);
    }
    memmove(r->items + at + 1, r->items + at, (r->len++ - at) * sizeof(r->items[0]));
    r->items[at] =
        (struct ranked){.vhost = json_span(vhost), .name = json_span(name), .magnitude = magnitude};
    return &r->items[at];
}

void ranking_deinit(struct ranking *r)
{
    for (uint32_t i = 0; i < r->len; i++) {
        ranked_deinit(&r->items[i]);
    }
}
