// SPDX-License-Identifier: Apache-2.0
// While a node starts, each directory is listed once and not once for every log in it. Only a log itself
// changes its files, so the listing stays right until that log is first opened. Thread: the write executor.
#include "consensus/chunklog/chunklog_parts.h"
#include <stdlib.h>

struct listed_file {
    uint64_t replica, stream, first_index;
};

static void note_file(void *ctx, const char *name)
{
    struct chunklog_id id;
    uint64_t first;
    enum chunk_file_kind kind;
    if (chunk_file_parse(name, &id, &first, &kind) && kind != CHUNK_FILE_STATE) {
        buf_bytes(ctx, &(struct listed_file){id.replica, id.stream, first}, sizeof(struct listed_file));
    }
}

static int compare(const void *left, const void *right)
{
    const struct listed_file *a = left, *b = right;
    return a->replica != b->replica ? (a->replica > b->replica) - (a->replica < b->replica)
                                    : (a->first_index > b->first_index) - (a->first_index < b->first_index);
}

static enum rc list_bucket(struct disk *disk, uint64_t stream, struct buf *entries)
{
    entries->len = 0;
    TRY(disk->list(disk, chunk_bucket_path(stream).text, note_file, entries));
    if (entries->len > 0) {
        qsort(entries->ptr, entries->len / sizeof(struct listed_file), sizeof(struct listed_file), compare);
    }
    return RC_OK;
}

enum rc chunk_inventory_segments(struct chunk_inventory *inventory, struct disk *disk, struct chunklog_id id,
                                 struct buf *out)
{
    const size_t bucket = id.stream % CHUNK_BUCKETS;
    if (inventory->is_closed) {
        return chunklog_list_segments(disk, id, out);
    }
    if (!inventory->is_listed[bucket]) {
        TRY(list_bucket(disk, id.stream, &inventory->buckets[bucket]));
        inventory->is_listed[bucket] = true;
    }
    const struct listed_file *all = (const struct listed_file *)inventory->buckets[bucket].ptr;
    const size_t count = inventory->buckets[bucket].len / sizeof(*all);
    size_t low = 0, high = count;
    while (low < high) {
        const size_t middle = low + (high - low) / 2;
        if (all[middle].replica < id.replica) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    for (uint64_t last = 0; low < count && all[low].replica == id.replica; low++) {
        if (all[low].stream == id.stream && all[low].first_index != last) {
            last = all[low].first_index;
            buf_u64(out, last);
        }
    }
    return RC_OK;
}

void chunk_inventory_close(struct chunk_inventory *inventory)
{
    for (size_t i = 0; !inventory->is_closed && i < CHUNK_BUCKETS; i++) {
        buf_deinit(&inventory->buckets[i]);
    }
    inventory->is_closed = true;
}
