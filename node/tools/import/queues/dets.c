// SPDX-License-Identifier: Apache-2.0
// The hash table of a file that was not closed cannot be trusted. So this looks for blocks that are marked as
// in use, as Erlang does when it repairs a file.
#include "node/tools/import/queues/dets.h"
#include "node/tools/import/message/rabbit_message.h"
#include "node/tools/import/queues/window.h"

enum { MAGIC = 0x0abcdef, VERSION = 9, CLOSED = 1, IN_USE = 0x12345678 };
enum { HEADER_BYTES = 312, COUNT_AT = 32, BLOCK_HEAD_BYTES = 8, ALIGNMENT = 8 };

// Returns how many records it has found.
static uint64_t read_block(struct span block, dets_record_fn *each, void *ctx)
{
    struct term_arena arena = {0};
    uint64_t count = 0;
    for (struct reader r = reader_of(block); reader_left(&r) > 0; count++) {
        const struct span bytes = reader_span(&r, reader_u32be(&r) - sizeof(uint32_t));
        const struct term *record;
        if (r.is_bad || term_decode(&arena, bytes, &record) != RC_OK) {
            break;
        }
        each(ctx, record);
        term_arena_reset(&arena);
    }
    term_arena_deinit(&arena);
    return count;
}

static uint64_t read_blocks(struct window *w, dets_record_fn *each, void *ctx)
{
    uint64_t count = 0;
    for (uint64_t at = HEADER_BYTES; at < w->file.size; at += ALIGNMENT) {
        struct reader r = reader_of(window_at(w, at, BLOCK_HEAD_BYTES));
        const uint32_t size = reader_u32be(&r);
        if (reader_u32be(&r) == IN_USE && size > BLOCK_HEAD_BYTES && size <= RABBIT_TERM_BYTES_MAX) {
            count += read_block(window_at(w, at + BLOCK_HEAD_BYTES, size - BLOCK_HEAD_BYTES), each, ctx);
            at += (uint64_t)(size - 1) / ALIGNMENT * ALIGNMENT;
        }
    }
    return count;
}

void dets_read(struct import_dir *dir, const char *path, dets_record_fn *each, void *ctx)
{
    struct window w = {0};
    if (window_open(&w, dir, path) != RC_OK || window_is_zero_from(&w, 0)) {
        window_close(&w);
        return;
    }
    struct reader r = reader_of(window_at(&w, 0, HEADER_BYTES));
    reader_u32be(&r);  // Where the free lists are.
    const uint32_t magic = reader_u32be(&r);
    const bool is_closed = reader_u32be(&r) == CLOSED;
    reader_u32be(&r);  // The table's type.
    const uint32_t version = reader_u32be(&r);
    reader_take(&r, COUNT_AT - r.pos);
    const uint32_t count = reader_u32be(&r);
    if (r.is_bad || magic != MAGIC || version != VERSION) {
        import_damage(dir, path, 0, "it is no dets file of version %d", VERSION);
    } else if (read_blocks(&w, each, ctx) < count && is_closed) {
        import_damage(dir, path, COUNT_AT, "some of its %u records cannot be read", count);
    }
    window_close(&w);
}
