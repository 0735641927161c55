// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/queues/stats_record.h"
#include "node/base/varint.h"

enum { SET_BITS = 128 };

stat_set stats_record_ids(stat_set stats)
{
    stat_set ids = 0;
    for (; stats != 0; stats &= stats - 1) {
        ids |= STAT_BITS(figure_ids[stat_set_first(stats)], 1);
    }
    return ids;
}

static void put_set(struct buf *out, stat_set set)
{
    for (; set >> 64 != 0; set >>= 7) {
        buf_u8(out, (uint8_t)(set | 0x80));
    }
    put_varint(out, (uint64_t)set);
}

static stat_set read_set(struct reader *r)
{
    stat_set set = 0;
    uint8_t byte = 0x80;
    for (unsigned shift = 0; byte >= 0x80 && shift < SET_BITS; shift += 7) {
        byte = reader_u8(r);
        set |= (stat_set)(byte & 0x7f) << shift;
    }
    return set;
}

void stats_record_put(struct buf *out, uint64_t group, bool is_leader, const uint64_t *values,
                      stat_set wanted_ids)
{
    stat_set ids = 0;
    uint64_t by_id[STAT_IDS] = {0};
    for (unsigned i = 0; i < QUEUE_STATS; i++) {
        if (values[i] != 0) {
            by_id[figure_ids[i]] = values[i];
            ids |= STAT_BITS(figure_ids[i], 1);
        }
    }
    ids &= wanted_ids;
    put_varint(out, group);
    put_set(out, ids << 1 | is_leader);
    for (; ids != 0; ids &= ids - 1) {
        put_varint(out, by_id[stat_set_first(ids)]);
    }
}

bool stats_record_read(struct reader *r, uint64_t *group, uint64_t *values)
{
    *group = read_varint(r);
    const stat_set head = read_set(r);
    uint64_t by_id[SET_BITS] = {0};
    for (stat_set ids = head >> 1; ids != 0; ids &= ids - 1) {
        by_id[stat_set_first(ids)] = read_varint(r);
    }
    for (unsigned i = 0; values && i < QUEUE_STATS; i++) {
        values[i] = by_id[figure_ids[i]];
    }
    return head & 1;
}
