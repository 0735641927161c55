// SPDX-License-Identifier: Apache-2.0
#include "node/protocol/stream/output.h"
#include <stdlib.h>

enum {
    COPY_BYTES_MAX = 2 << 10,  // Smaller chunks are copied, which is cheaper than holding them.
    KEEP_BYTES = 32 << 10,     // An emptied buffer that is larger is freed.
};

struct held_chunk {
    struct list link;
    size_t position;          // It is sent after this many bytes of `frames`.
    struct output_part rest;  // What is not sent yet.
    struct stream_hold *hold;
};

static struct held_chunk *first_chunk(struct stream_output *o)
{
    return list_is_empty(&o->chunks) ? NULL : list_entry(o->chunks.next, struct held_chunk, link);
}

static void chunk_free(struct held_chunk *c)
{
    list_remove(&c->link);
    stream_hold_release(c->hold);
    free(c);
}

void stream_output_init(struct stream_output *o)
{
    *o = (struct stream_output){0};
    list_init(&o->chunks);
}

void stream_output_deinit(struct stream_output *o)
{
    while (first_chunk(o)) {
        chunk_free(first_chunk(o));
    }
    buf_deinit(&o->frames);
    stream_output_init(o);
}

void stream_output_add_chunk(struct stream_output *o, const struct stream_chunk *chunk)
{
    if (chunk->data_bytes <= COPY_BYTES_MAX) {
        buf_bytes(&o->frames, chunk->data, chunk->data_bytes);
        return;
    }
    struct held_chunk *c = mem_alloc(sizeof(*c));
    *c = (struct held_chunk){
        .position = o->frames.len, .rest = {chunk->data, chunk->data_bytes}, .hold = stream_hold(chunk)};
    list_add_tail(&o->chunks, &c->link);
    o->chunk_bytes += chunk->data_bytes;
}

int stream_output_show(struct stream_output *o, struct output_part *parts, int max)
{
    int count = 0;
    size_t at = o->frames_taken;
    for (struct list *l = o->chunks.next; count < max; l = l->next) {
        const struct held_chunk *c = l == &o->chunks ? NULL : list_entry(l, struct held_chunk, link);
        const size_t end = c ? c->position : o->frames.len;
        if (end > at) {
            parts[count++] = (struct output_part){.ptr = o->frames.ptr + at, .len = end - at};
            at = end;
        }
        if (!c || count == max) {
            break;
        }
        parts[count++] = c->rest;
    }
    return count;
}

static size_t take_from_chunk(struct stream_output *o, struct held_chunk *c, size_t bytes)
{
    const size_t taken = bytes < c->rest.len ? bytes : c->rest.len;
    o->chunk_bytes -= taken;
    c->rest.len -= taken;
    c->rest.ptr = (const uint8_t *)c->rest.ptr + taken;
    if (c->rest.len == 0) {
        chunk_free(c);
    }
    return taken;
}

// Moves the unsent frames to the front once they are the smaller half, so that no byte is moved often.
static void compact(struct stream_output *o)
{
    if (o->frames_taken == 0 || o->frames_taken < stream_output_frame_bytes(o)) {
        return;
    }
    for (struct list *l = o->chunks.next; l != &o->chunks; l = l->next) {
        list_entry(l, struct held_chunk, link)->position -= o->frames_taken;
    }
    buf_consume(&o->frames, o->frames_taken);
    o->frames_taken = 0;
    buf_shrink(&o->frames, KEEP_BYTES);
}

void stream_output_taken(struct stream_output *o, size_t bytes)
{
    assert(bytes <= stream_output_bytes(o));
    while (bytes > 0) {
        struct held_chunk *c = first_chunk(o);
        const size_t before_chunk = (c ? c->position : o->frames.len) - o->frames_taken;
        if (before_chunk == 0) {
            bytes -= take_from_chunk(o, c, bytes);
        } else {
            const size_t taken = bytes < before_chunk ? bytes : before_chunk;
            o->frames_taken += taken;
            bytes -= taken;
        }
    }
    compact(o);
}
