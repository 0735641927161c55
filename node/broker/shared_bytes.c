// SPDX-License-Identifier: Apache-2.0
#include "node/broker/shared_bytes.h"
#include "node/base/mem.h"
#include <assert.h>
#include <stdlib.h>

struct copy {
    uint64_t holders;
    uint8_t bytes[];
};

struct span shared_bytes_hold(struct map *table, struct span bytes)
{
    if (bytes.len == 0) {
        return span_str("");
    }
    struct copy *copy = map_get_bytes(table, bytes);
    if (!copy) {
        copy = mem_alloc(sizeof(*copy) + bytes.len);
        copy->holders = 0;
        memcpy(copy->bytes, bytes.ptr, bytes.len);
        map_put_bytes(table, span_of(copy->bytes, bytes.len), copy);
    }
    copy->holders++;
    return span_of(copy->bytes, bytes.len);
}

void shared_bytes_release(struct map *table, struct span held)
{
    if (held.len == 0) {
        return;
    }
    struct copy *copy = map_get_bytes(table, held);
    assert(copy && copy->bytes == held.ptr);
    if (--copy->holders == 0) {
        free(map_remove_bytes(table, held));
    }
}
