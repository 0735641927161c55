// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/history/absences.h"
#include "consensus/peer/liveness.h"
#include "node/base/minmax.h"
#include "node/base/units.h"
#include <string.h>

// One that still lasts is the last to go.
static void forget_oldest(struct absences *a, uint64_t now_ns)
{
    uint32_t i = 0;
    while (i + 1 < a->count && a->items[i].to_ns == UINT64_MAX) {
        i++;
    }
    a->forgotten_ns = max_u64(a->forgotten_ns, min_u64(a->items[i].to_ns, now_ns));
    a->count--;
    memmove(&a->items[i], &a->items[i + 1], (a->count - i) * sizeof(a->items[0]));
}

void absences_note(struct absences *a, uint32_t node, enum node_verdict verdict, uint64_t now_ns)
{
    for (uint32_t i = 0; i < a->count; i++) {
        if (a->items[i].node == node) {
            a->items[i].to_ns = min_u64(a->items[i].to_ns, now_ns);
        }
    }
    if (verdict != NODE_SUSPECT) {
        return;
    }
    if (a->count == ABSENCES_MAX) {
        forget_oldest(a, now_ns);
    }
    a->items[a->count++] = (struct absence){node, now_ns - min_u64(now_ns, LIVENESS_SILENT_NS), UINT64_MAX};
}

static json_int_t time_of(uint64_t at_ns, uint64_t now_ns, int64_t now_ms)
{
    return now_ms - (int64_t)((now_ns - min_u64(at_ns, now_ns)) / NS_PER_MS);
}

json_t *absences_json(const struct absences *a, uint64_t now_ns, int64_t now_ms)
{
    json_t *all = json_array();
    if (a->forgotten_ns > 0) {
        json_array_append_new(
            all, json_pack("[i, i, I]", ABSENCE_ANY_NODE, 0, time_of(a->forgotten_ns, now_ns, now_ms)));
    }
    for (const struct absence *item = a->items; item < a->items + a->count; item++) {
        json_array_append_new(all, json_pack("[I, I, I]", (json_int_t)item->node,
                                             time_of(item->from_ns, now_ns, now_ms),
                                             time_of(item->to_ns, now_ns, now_ms)));
    }
    return all;
}
