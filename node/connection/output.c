// SPDX-License-Identifier: Apache-2.0
// What waits to be written, and the flow control that follows from it.
//
// Output waits in one buffer, except for pieces that are shared with whoever else has them in memory. Above
// the connection's window, which follows BUDGET_OUTPUT, deliveries are paused until half of it has been
// taken, so a peer that does not read holds up only itself. Its input is still read, because it may be stuck
// in a write, until two windows of replies wait behind the deliveries.
//
// Deliveries that were on their way are still taken while the budget has room. When it is spent, large ones
// depend on reserve.c, and spilled.c frees the memory of slow peers.
#include "node/connection/parts.h"
#include "node/session/session.h"
#include <stdlib.h>

enum {
    WINDOW_MIN = 32 << 10,
    COMPACT_BYTES = 256 << 10,  // The taken part of the buffer is dropped from this size on.
};

// ---- pieces ----

static void append(struct connection *c, struct connection_piece piece)
{
    struct connection_piece *p = mem_alloc(sizeof(*p));
    *p = piece;
    p->at = c->out_gone + c->out.len;
    if (c->first_piece) {
        c->last_piece->next = p;
    } else {
        c->first_piece = p;
    }
    c->last_piece = p;
    c->piece_bytes += p->bytes.len;
    c->charged_piece_bytes += p->is_charged ? p->bytes.len : 0;
    c->spilled_piece_bytes += p->spill ? p->bytes.len : 0;
}

static void put_piece(struct connection *c, struct span bytes, void (*release)(void *owner), void *owner,
                      bool is_charged)
{
    if (c->copies_bodies || bytes.len == 0) {
        buf_span_bytes(&c->out, bytes);
        release(owner);
        return;
    }
    append(c, (struct connection_piece){
                  .bytes = bytes, .release = release, .owner = owner, .is_charged = is_charged});
}

void connection_put_withheld(struct connection *c, struct spill *s, size_t pos, size_t len)
{
    assert(pos + len <= spill_length(s));
    if (len > 0) {
        append(c, (struct connection_piece){.bytes.len = len, .spill = spill_hold(s), .spill_pos = pos});
        connection_seek_spill(c);
    }
}

void connection_put_shared(struct connection *c, struct span bytes, void (*release)(void *owner), void *owner)
{
    put_piece(c, bytes, release, owner, false);
}

void connection_put_charged(struct connection *c, struct span bytes, void (*release)(void *owner),
                            void *owner)
{
    put_piece(c, bytes, release, owner, true);
}

static void release_block(void *block)
{
    block_release(block);
}

void connection_put_part(struct connection *c, struct block *block, struct span part)
{
    if (block) {
        connection_put_shared(c, part, release_block, block_hold(block));
    } else {
        buf_span_bytes(&c->out, part);
    }
}

void connection_put_body(struct connection *c, struct span body)
{
    connection_put_part(c, block_of(body), body);
}

static void shorten_piece(struct connection *c, size_t bytes)
{
    struct connection_piece *p = c->first_piece;
    p->bytes.len -= bytes;
    c->piece_bytes -= bytes;
    c->charged_piece_bytes -= p->is_charged ? bytes : 0;
    if (p->spill) {
        p->spill_pos += bytes;
        c->spilled_piece_bytes -= bytes;
    } else {
        p->bytes.ptr += bytes;
    }
}

static void drop_piece(struct connection *c)
{
    struct connection_piece *p = c->first_piece;
    shorten_piece(c, p->bytes.len);
    c->first_piece = p->next;
    if (p->spill) {
        spill_release(p->spill);
    } else {
        p->release(p->owner);
    }
    free(p);
}

// ---- the charge and the window ----

void connection_list_holder(struct connection *c, bool is_spillable)
{
    const bool holds_much =
        is_spillable || connection_output_waiting(c) + c->withheld_bytes > BUDGET_WINDOW_MIN;
    const bool was_listed = !list_is_empty(&c->holding_link);
    if (holds_much == was_listed && is_spillable == c->is_spillable) {
        return;
    }
    c->is_spillable = is_spillable;
    list_remove(&c->holding_link);
    if (holds_much && c->state < CONNECTION_CLOSED) {
        list_add_tail(is_spillable ? &c->set->spillable : &c->set->holding, &c->holding_link);
    }
    if (!was_listed) {
        c->stuck_checks = c->withheld_checks = CONNECTION_MOVED;
    }
}

void connection_charge_output(struct connection *c)
{
    const size_t own_piece_bytes = c->piece_bytes - c->charged_piece_bytes - c->spilled_piece_bytes;
    budget_set(c->set->budget, BUDGET_OUTPUT, &c->out_charged,
               c->out.cap + own_piece_bytes + connection_withheld_memory(c));
    if (c->claim) {
        connection_charge_reserve(c);
    }
    connection_list_holder(c, connection_can_spill(c));
}

void connection_size_window(struct connection *c)
{
    const uint32_t most = c->ops->window_bytes > 0 ? c->ops->window_bytes : LIMIT_CONNECTION_OUTPUT_BYTES;
    c->window =
        (uint32_t)max_u64(budget_window(c->set->budget, BUDGET_OUTPUT, most), min_u64(most, WINDOW_MIN));
}

void connection_drop_output(struct connection *c)
{
    c->dropped_bytes += connection_output_waiting(c);
    while (c->first_piece) {
        drop_piece(c);
    }
    c->out_gone += c->out.len;
    buf_deinit(&c->out);
    c->out_pos = 0;
    connection_charge_output(c);
}

void connection_keep_withheld(struct connection *c, uint64_t bytes)
{
    if (c->state == CONNECTION_DETACHED) {
        return;
    }
    if (bytes < c->withheld_bytes) {
        c->withheld_checks = CONNECTION_MOVED;
    }
    c->withheld_bytes = bytes;
    connection_charge_output(c);
}

static void set_full(struct connection *c, bool is_full)
{
    if (is_full != c->is_full) {
        c->is_full = is_full;
        if (c->ops->room_changed) {
            c->ops->room_changed(c);
        }
    }
}

void connection_resume_if_room(struct connection *c)
{
    if (connection_output_waiting(c) > c->window / 2 || c->peer == PEER_GONE) {
        return;
    }
    c->delivery_bytes = 0;
    connection_set_pause(c, PAUSE_OUTPUT, false);
    if (!connection_is_starved(c)) {
        set_full(c, false);
    }
}

bool connection_takes(struct connection *c, uint64_t bytes)
{
    if (bytes == BUDGET_GRANTED) {
        return c->state == CONNECTION_OPEN && c->peer == PEER_PRESENT;
    }
    const uint64_t free_bytes = budget_window(c->set->budget, BUDGET_OUTPUT, UINT64_MAX);
    if (c->is_full && connection_output_waiting(c) >= free_bytes) {
        return false;
    }
    if (bytes < CONNECTION_LARGE_BYTES || connection_claim_memory(c, bytes)) {
        return true;
    }
    set_full(c, true);
    return false;
}

uint32_t connection_unsent(const struct connection *c)
{
    return c->socket && c->io->unsent ? c->io->unsent(c->socket) : 0;
}

// ---- sending ----

void connection_send(struct connection *c)
{
    if (c->peer == PEER_GONE) {
        connection_drop_output(c);
        set_full(c, true);
        return;
    }
    const size_t waiting = connection_output_waiting(c);
    if (!c->is_flush_wanted && waiting > 0) {
        c->is_flush_wanted = true;
        connection_size_window(c);
        c->io->want_flush(c->socket);
    }
    connection_charge_output(c);
    if (waiting > c->window) {
        set_full(c, true);
        if (waiting > c->delivery_bytes + 2 * (size_t)c->window) {
            connection_set_pause(c, PAUSE_OUTPUT, true);
        }
    }
}

void connection_send_delivery(struct connection *c)
{
    c->delivery_bytes = connection_output_waiting(c);
    connection_send(c);
}

// ---- the socket's side ----

// Returns whether all of the piece is shown.
static bool show_piece(const struct connection_piece *p, struct output_part *parts, int *count, int max)
{
    size_t shown = 0;
    while (shown < p->bytes.len && *count < max) {
        const struct span next = p->spill ? spill_peek(p->spill, p->spill_pos + shown) : p->bytes;
        const size_t len = min_size(next.len, p->bytes.len - shown);
        if (len == 0) {
            break;
        }
        parts[(*count)++] = (struct output_part){.ptr = next.ptr, .len = len};
        shown += len;
    }
    return shown == p->bytes.len;
}

int connection_output(const struct connection *c, struct output_part *parts, int max)
{
    int count = 0;
    size_t pos = c->out_pos;
    for (const struct connection_piece *p = c->first_piece; count < max; p = p->next) {
        const size_t end = p ? (size_t)(p->at - c->out_gone) : c->out.len;
        if (end > pos) {
            parts[count++] = (struct output_part){.ptr = c->out.ptr + pos, .len = end - pos};
            pos = end;
        }
        if (!p || !show_piece(p, parts, &count, max)) {
            break;
        }
    }
    return count;
}

static void pass_over(struct connection *c, size_t bytes)
{
    while (bytes > 0) {
        struct connection_piece *p = c->first_piece;
        const size_t before_piece = (p ? (size_t)(p->at - c->out_gone) : c->out.len) - c->out_pos;
        if (!p || before_piece > 0) {
            const size_t n = min_size(bytes, before_piece);
            c->out_pos += n;
            bytes -= n;
        } else if (bytes < p->bytes.len) {
            shorten_piece(c, bytes);
            bytes = 0;
        } else {
            bytes -= p->bytes.len;
            drop_piece(c);
        }
    }
}

static void tidy_buffer(struct connection *c)
{
    const bool is_empty = c->out_pos == c->out.len;
    if (is_empty || (c->out_pos >= COMPACT_BYTES && c->out_pos >= c->out.len / 2)) {
        buf_consume(&c->out, c->out_pos);
        c->out_gone += c->out_pos;
        c->out_pos = 0;
        buf_shrink(&c->out, c->is_busy ? CONNECTION_KEEP_BYTES : 0);
        budget_trim(c->set->budget, BUDGET_OUTPUT, &c->out);
    }
}

void connection_output_taken(struct connection *c, size_t bytes)
{
    assert(bytes <= connection_output_waiting(c));
    const uint64_t now = connection_now(c);
    connection_note_traffic(c, ++c->writes, c->sent_at, now);
    c->sent_at = now;
    c->sent_bytes += bytes;
    connection_note_read(c, now);
    if (c->session) {
        session_count_bytes(c->session, HISTORY_SENT, bytes);
    }
    pass_over(c, bytes);
    connection_seek_spill(c);
    tidy_buffer(c);
    c->is_flush_wanted = connection_output_waiting(c) > 0;
    connection_charge_output(c);
    connection_size_window(c);
    if (c->ops->taken) {
        c->ops->taken(c, bytes);
    }
    if (connection_claim_deadline(c) != UINT64_MAX) {
        connection_check_drained(c);
    }
    if (c->is_full) {
        connection_resume_if_room(c);
    }
}
