// SPDX-License-Identifier: Apache-2.0
// The arena, and looking at terms (term.h).
#include "node/tools/import/term/term.h"
#include "node/base/mem.h"
#include <stdlib.h>

enum { BLOCK_BYTES = 64 << 10 };

struct term_block {
    struct term_block *next;
    size_t size;
    _Alignas(struct term) uint8_t bytes[];
};

static size_t aligned(size_t bytes)
{
    const size_t unit = _Alignof(struct term);
    return (bytes + unit - 1) / unit * unit;
}

static void add_block(struct term_arena *arena, size_t size)
{
    struct term_block *block = mem_alloc(sizeof(*block) + size);
    block->next = arena->blocks;
    block->size = size;
    *arena = (struct term_arena){.blocks = block};
}

void *term_arena_alloc(struct term_arena *arena, size_t bytes)
{
    bytes = aligned(bytes);
    if (!arena->blocks || bytes > arena->blocks->size - arena->used) {
        add_block(arena, bytes > BLOCK_BYTES ? bytes : BLOCK_BYTES);
    }
    void *memory = arena->blocks->bytes + arena->used;
    arena->used += bytes;
    return memory;
}

void term_arena_reset(struct term_arena *arena)
{
    while (arena->blocks && (arena->blocks->next || arena->blocks->size > BLOCK_BYTES)) {
        struct term_block *block = arena->blocks;
        arena->blocks = block->next;
        free(block);
    }
    arena->used = 0;
}

void term_arena_deinit(struct term_arena *arena)
{
    term_arena_reset(arena);
    free(arena->blocks);
    arena->blocks = NULL;
}

static bool is_number(const struct term *t)
{
    return t->type == TERM_INTEGER || t->type == TERM_FLOAT;
}

static void copy_into(struct term_arena *arena, const struct term *t, struct term *out)
{
    *out = *t;
    if (t->type >= TERM_TUPLE) {
        struct term *items = term_arena_alloc(arena, t->count * sizeof(*items));
        for (uint32_t i = 0; i < t->count; i++) {
            copy_into(arena, &t->items[i], &items[i]);
        }
        out->items = items;
    } else if (!is_number(t)) {
        out->bytes = memcpy(term_arena_alloc(arena, t->count), t->bytes, t->count);
    }
}

const struct term *term_copy(struct term_arena *arena, const struct term *t)
{
    if (!t) {
        return NULL;
    }
    struct term *copy = term_arena_alloc(arena, sizeof(*copy));
    copy_into(arena, t, copy);
    return copy;
}

static size_t size_of_copy(const struct term *t)
{
    size_t size = sizeof(*t) + (t->type < TERM_TUPLE ? aligned(t->count) : 0);
    for (uint32_t i = 0; i < term_count(t); i++) {
        size += size_of_copy(&t->items[i]);
    }
    return size;
}

const struct term *term_store(struct term_arena *arena, const struct term *t)
{
    struct term_arena exact = {0};
    add_block(&exact, size_of_copy(t));
    const struct term *copy = term_copy(&exact, t);
    term_arena_deinit(arena);
    *arena = exact;
    return copy;
}

bool term_binary(const struct term *t, struct span *out)
{
    if (!term_is(t, TERM_BINARY)) {
        return false;
    }
    *out = term_bytes(t);
    return true;
}

bool term_i64(const struct term *t, int64_t *out)
{
    if (!term_is(t, TERM_INTEGER)) {
        return false;
    }
    *out = t->integer;
    return true;
}

bool term_u64(const struct term *t, uint64_t *out)
{
    if (term_is(t, TERM_BIG) && t->count == 1 + sizeof(*out) && t->bytes[0] == 0) {
        memcpy(out, &t->bytes[1], sizeof(*out));
        return true;
    }
    if (!term_is(t, TERM_INTEGER) || t->integer < 0) {
        return false;
    }
    *out = (uint64_t)t->integer;
    return true;
}

bool term_bool(const struct term *t, bool *out)
{
    if (!term_is_atom(t, "true") && !term_is_atom(t, "false")) {
        return false;
    }
    *out = term_is_atom(t, "true");
    return true;
}

// Erlang's order of keys can change with each start. The search begins where an unchanged order has the key.
static bool has_pair(const struct term *map, uint32_t start, const struct term pair[2])
{
    for (uint32_t i = 0; i < map->count; i += 2) {
        const struct term *other = &map->items[(start + i) % map->count];
        if (term_equal(&other[0], &pair[0])) {
            return term_equal(&other[1], &pair[1]);
        }
    }
    return false;
}

bool term_equal(const struct term *a, const struct term *b)
{
    if (!a || !b || a->type != b->type || a->count != b->count) {
        return false;
    }
    if (is_number(a)) {
        return a->integer == b->integer;
    }
    if (a->type < TERM_TUPLE) {
        return span_equal(span_of(a->bytes, a->count), span_of(b->bytes, b->count));
    }
    const bool is_map = a->type == TERM_MAP;
    for (uint32_t i = 0; i < a->count; i += is_map ? 2 : 1) {
        if (is_map ? !has_pair(b, i, &a->items[i]) : !term_equal(&a->items[i], &b->items[i])) {
            return false;
        }
    }
    return true;
}

const struct term *term_next_pair(const struct term *t, uint32_t *pos)
{
    if (term_is(t, TERM_MAP) && *pos < t->count) {
        *pos += 2;
        return &t->items[*pos - 2];
    }
    while (term_is(t, TERM_LIST) && *pos < t->count) {
        const struct term *item = &t->items[(*pos)++];
        if (term_is_tuple(item, 2)) {
            return item->items;
        }
    }
    return NULL;
}

const struct term *term_get(const struct term *t, const char *key)
{
    const struct span name = span_str(key);
    const struct term *pair;
    for (uint32_t pos = 0; (pair = term_next_pair(t, &pos));) {
        if (span_equal(term_bytes(&pair[0]), name)) {
            return &pair[1];
        }
    }
    return NULL;
}

const struct term *term_find(const struct term *t, const struct term *key)
{
    const struct term *pair;
    for (uint32_t pos = 0; (pair = term_next_pair(t, &pos));) {
        if (term_equal(&pair[0], key)) {
            return &pair[1];
        }
    }
    return NULL;
}

bool term_has_atom(const struct term *list, const char *name)
{
    for (uint32_t i = 0; i < term_count(list); i++) {
        if (term_is_atom(term_at(list, i), name)) {
            return true;
        }
    }
    return false;
}

static bool put_character(int64_t c, bool is_text, struct buf *out)
{
    if (c < 0 || c > (is_text ? 0x10ffff : UINT8_MAX) || (c >= 0xd800 && c <= 0xdfff)) {
        return false;
    }
    if (!is_text || c < 0x80) {
        buf_u8(out, (uint8_t)c);
        return true;
    }
    static const uint8_t first[] = {0, 0xc0, 0xe0, 0xf0};
    int following = 1 + (c >= 0x800) + (c >= 0x10000);
    buf_u8(out, (uint8_t)(first[following] | c >> 6 * following));
    while (following-- > 0) {
        buf_u8(out, (uint8_t)(0x80 | (c >> 6 * following & 0x3f)));
    }
    return true;
}

static bool flatten(const struct term *t, bool is_text, struct buf *out)
{
    if (term_is(t, TERM_BINARY)) {
        buf_span_bytes(out, term_bytes(t));
        return true;
    }
    bool ok = term_is(t, TERM_LIST) || term_is(t, TERM_IMPROPER);
    for (uint32_t i = 0; ok && i < t->count; i++) {
        const struct term *item = &t->items[i];
        ok = item->type == TERM_INTEGER ? put_character(item->integer, is_text, out)
                                        : flatten(item, is_text, out);
    }
    return ok;
}

bool term_put_iodata(const struct term *t, struct buf *out)
{
    return flatten(t, false, out);
}

bool term_put_text(const struct term *t, struct buf *out)
{
    if (term_is(t, TERM_ATOM)) {
        buf_span_bytes(out, term_bytes(t));
        return true;
    }
    return flatten(t, true, out);
}
