// SPDX-License-Identifier: Apache-2.0
#include "node/base/edit_distance.h"
#include "node/base/minmax.h"
#include <assert.h>

size_t edit_distance(struct span a, struct span b)
{
    size_t row[EDIT_DISTANCE_BYTES_MAX + 1];
    assert(b.len <= EDIT_DISTANCE_BYTES_MAX);
    for (size_t j = 0; j <= b.len; j++) {
        row[j] = j;
    }
    for (size_t i = 0; i < a.len; i++) {
        size_t diagonal = row[0]++;
        for (size_t j = 0; j < b.len; j++) {
            const size_t replaced = diagonal + ((a.ptr[i] | 0x20) != (b.ptr[j] | 0x20));
            diagonal = row[j + 1];
            row[j + 1] = min_size(replaced, min_size(row[j], row[j + 1]) + 1);
        }
    }
    return row[b.len];
}
