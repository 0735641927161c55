// SPDX-License-Identifier: Apache-2.0
// Output and withheld deliveries that are handed to node/spill, so that a slow peer keeps no memory from
// others.
//
// While memory is short, each long run of output becomes one spill, and a piece takes its place. The run is
// not copied, and the socket goes on reading it from memory until it has been written.
#include "node/connection/parts.h"
#include <stdlib.h>

enum { TURN_BYTES = 16 << 20 };  // A WebSocket looks at every byte that is handed over.

// Owns the bytes of a spill while they are in memory.
struct spill_memory {
    struct buf bytes;
    struct connection_piece *pieces;
    struct block *block;
};

// Output between two spilled pieces, or the ends of the output.
struct run {
    struct connection_piece *before, *behind;  // Those pieces. Each may be NULL.
    size_t from, to;                           // Its part of `out`.
    size_t offset;                             // How much output comes before it.
    size_t piece_bytes;
};

static void free_memory(void *owner)
{
    struct spill_memory *m = owner;
    for (struct connection_piece *p; (p = m->pieces);) {
        m->pieces = p->next;
        p->release(p->owner);
        free(p);
    }
    buf_deinit(&m->bytes);
    block_release(m->block);
    free(m);
}

// ---- reading back ----

void connection_seek_spill(struct connection *c)
{
    if (c->first_piece && c->first_piece->spill) {
        spill_seek(c->first_piece->spill, c->first_piece->spill_pos);
    }
}

bool connection_awaits_disk(const struct connection *c)
{
    struct output_part first;
    return c->spilled_piece_bytes > 0 && connection_output(c, &first, 1) == 0;
}

static void on_changed(void *ctx)
{
    struct connection *c = ctx;
    if (!c->first_piece || !c->first_piece->spill) {
        return;
    }
    if (spill_is_lost(c->first_piece->spill)) {
        connection_end_for(c, CAUSE_DAMAGED);
    } else if (c->socket) {
        connection_seek_spill(c);
        c->io->want_flush(c->socket);
    }
}

static struct spill *make_spill(struct connection *c, const struct span *parts, size_t count,
                                struct spill_memory *m, uint64_t shared_bytes)
{
    return spill_create(c->set->spills, &(struct spill_source){.parts = parts,
                                                               .parts_count = count,
                                                               .memory_bytes = m->bytes.cap + shared_bytes,
                                                               .release = free_memory,
                                                               .owner = m,
                                                               .reserve = connection_reserve(c),
                                                               .changed = on_changed,
                                                               .ctx = c});
}

// ---- withheld deliveries ----

struct spill *connection_withhold(struct connection *c, struct span head, struct span body)
{
    if (!c->set->spills || head.len + body.len < SPILL_PAGE_BYTES) {
        return NULL;
    }
    struct spill_memory *m = mem_zalloc(sizeof(*m));
    struct block *block = block_of(body);
    buf_span_bytes(&m->bytes, head);
    if (block) {
        m->block = block_hold(block);
    } else {
        buf_span_bytes(&m->bytes, body);
        buf_fit(&m->bytes);
    }
    const struct span parts[] = {buf_span(&m->bytes), block ? body : span_of(NULL, 0)};
    c->spilled_withheld_bytes += head.len + body.len;
    return make_spill(c, parts, 2, m, parts[1].len);
}

void connection_release_withheld(struct connection *c, struct spill **s)
{
    if (*s) {
        c->spilled_withheld_bytes -= spill_length(*s);
        spill_release(*s);
        *s = NULL;
    }
}

// ---- output ----

// Even the small rest of a piece keeps a whole body in memory. One that many connections share would be
// written once for each, so it stays unless it was taken from the reserve.
bool connection_can_spill(const struct connection *c)
{
    if (c->out.len - c->out_pos < SPILL_PAGE_BYTES && c->piece_bytes == c->spilled_piece_bytes) {
        return false;
    }
    return c->set->spills && (c->charged_piece_bytes == 0 || connection_reserve(c));
}

static size_t position_of(const struct connection *c, const struct connection_piece *p)
{
    return p ? (size_t)(p->at - c->out_gone) : c->out.len;
}

static bool find_run(const struct connection *c, struct run *r)
{
    *r = (struct run){.from = c->out_pos};
    for (struct connection_piece *p = c->first_piece;; p = p->next) {
        if (p && !p->spill) {
            r->piece_bytes += p->bytes.len;
            continue;
        }
        r->behind = p;
        r->to = position_of(c, p);
        if (r->piece_bytes > 0 || r->to - r->from >= SPILL_PAGE_BYTES) {
            return true;
        }
        if (!p) {
            return false;
        }
        *r = (struct run){.before = p, .from = r->to, .offset = r->offset + (r->to - r->from) + p->bytes.len};
    }
}

static struct span between(const struct buf *b, size_t from, size_t to)
{
    return span_of(to > from ? b->ptr + from : NULL, to - from);
}

static void add_part(struct buf *parts, struct span part)
{
    if (part.len > 0) {
        buf_bytes(parts, &part, sizeof(part));
    }
}

// Makes a spill of the run, which takes its pieces from `first` on, and the memory of `out`.
static struct spill *take_run(struct connection *c, const struct run *r, struct connection_piece *first)
{
    struct spill_memory *m = mem_alloc(sizeof(*m));
    *m = (struct spill_memory){.bytes = c->out, .pieces = first};
    struct buf storage = {0};
    size_t pos = r->from, charged_bytes = 0;
    struct connection_piece **link = &m->pieces;
    for (; *link && *link != r->behind; link = &(*link)->next) {
        add_part(&storage, between(&c->out, pos, position_of(c, *link)));
        add_part(&storage, (*link)->bytes);
        pos = position_of(c, *link);
        charged_bytes += (*link)->is_charged ? (*link)->bytes.len : 0;
    }
    *link = NULL;
    add_part(&storage, between(&c->out, pos, r->to));
    const struct span *parts = (void *)storage.ptr;
    const size_t count = storage.len / sizeof(*parts);
    if (c->io->spilling) {
        c->io->spilling(c->socket, r->offset, parts, count);
    }
    c->charged_piece_bytes -= charged_bytes;
    c->piece_bytes -= r->piece_bytes;
    struct spill *s = make_spill(c, parts, count, m, r->piece_bytes - charged_bytes);
    buf_deinit(&storage);
    return s;
}

static void spill_run(struct connection *c, const struct run *r)
{
    struct buf rest = {0};
    buf_span_bytes(&rest, between(&c->out, c->out_pos, r->from));
    buf_span_bytes(&rest, between(&c->out, r->to, c->out.len));
    struct connection_piece **link = r->before ? &r->before->next : &c->first_piece;
    struct spill *s = take_run(c, r, *link);

    *link = mem_alloc(sizeof(**link));
    **link = (struct connection_piece){
        .next = r->behind, .at = c->out_gone + r->from, .bytes.len = spill_length(s), .spill = s};
    c->piece_bytes += spill_length(s);
    c->spilled_piece_bytes += spill_length(s);
    if (!r->behind) {
        c->last_piece = *link;
    }
    for (struct connection_piece *p = r->behind; p; p = p->next) {
        p->at -= r->to - r->from;
    }
    c->out = rest;
    c->out_gone += c->out_pos;
    c->out_pos = 0;
}

bool connection_set_can_spill(const struct connection_set *set)
{
    return !list_is_empty(&set->spillable) && spills_are_wanted(set->spills);
}

void connection_set_spill(struct connection_set *set)
{
    for (size_t bytes = 0; bytes < TURN_BYTES && connection_set_can_spill(set);) {
        struct connection *c = list_entry(set->spillable.next, struct connection, holding_link);
        const size_t waiting = connection_output_waiting(c);
        bytes += max_u64(waiting - c->spilled_piece_bytes, SPILL_PAGE_BYTES);
        for (struct run r; find_run(c, &r);) {
            spill_run(c, &r);
        }
        assert(connection_output_waiting(c) == waiting);
        connection_charge_output(c);
        connection_list_holder(c, false);
    }
    spills_turn(set->spills);
}
