// SPDX-License-Identifier: Apache-2.0
// A connection's output and its pauses: what goes out, what the socket took, and when input has to stop.
//
// Output waits in one buffer, except for large bodies, which are shared with whoever else has them in memory
// (base/block.h): `pieces` says where in the buffer they belong. Above the connection's window, which
// follows BUDGET_OUTPUT, deliveries of all its channels are paused until half of it has been taken, so a client
// that does not read holds up only itself. Its input is still read, for it may be stuck in a write, until two
// windows of replies wait behind the deliveries.
//
// Deliveries that were on their way are still taken while the budget has room, and are otherwise sent again
// later. When the budget is spent, no connection takes a large message. Those that would have to are "starved",
// and for their sake the connections that have stopped reading are closed.
//
// Marks remember which consumer's bytes end where, so that
// queues learn what the socket took (decision 9).
//
// There may be several reasons not to read at once; the driver is told only of the change from none to some
// and back.
#include "node/base/log.h"
#include "node/protocol/amqp09/service.h"
#include <stdlib.h>

enum {
    // A full window and the message that went beyond it. An idle connection gives it back at its next heartbeat.
    OUTPUT_KEEP_BYTES = 2 * LIMIT_CONNECTION_OUTPUT_BYTES,
    OUTPUT_WINDOW_MIN = 32 << 10,
    STUCK_CHECK_MS = 1000,
    STUCK_SECONDS_MAX = 30,
    OUTPUT_COMPACT_BYTES = 256 << 10,
};

// ---- output -------------------------------------------------------------------------------------

static struct output_piece *piece(const struct amqp09_client *c, uint32_t n)
{
    return &c->pieces[(c->pieces_head + n) & (c->pieces_cap - 1)];
}

int amqp09_output_parts(const struct amqp09_client *c, struct iovec *parts, int max)
{
    if (c->is_peer_gone) {
        return 0;
    }
    int count = 0;
    size_t pos = c->out_pos;
    for (uint32_t n = 0; count < max; n++) {
        const bool is_last = n == c->pieces_count;
        const size_t end = is_last ? c->out.len : (size_t)(piece(c, n)->at - c->out_gone);
        if (end > pos) {
            parts[count++] = (struct iovec){.iov_base = c->out.ptr + pos, .iov_len = end - pos};
            pos = end;
        }
        if (is_last) {
            break;
        }
        if (count < max) {
            const struct span s = piece(c, n)->bytes;
            parts[count++] = (struct iovec){.iov_base = (void *)s.ptr, .iov_len = s.len};
        }
    }
    return count;
}

struct span amqp09_output(const struct amqp09_client *c)
{
    struct iovec first;
    return amqp09_output_parts(c, &first, 1) == 1 ? span_of(first.iov_base, first.iov_len) : span_of(NULL, 0);
}

size_t amqp09_output_waiting(const struct amqp09_client *c)
{
    return c->out.len - c->out_pos + c->pieces_bytes;
}

static void piece_add(struct amqp09_client *c, struct block *block, struct span bytes)
{
    if (c->pieces_count == c->pieces_cap) {
        uint32_t cap = c->pieces_cap == 0 ? 16 : c->pieces_cap * 2;
        struct output_piece *pieces = mem_alloc(cap * sizeof(*pieces));
        for (uint32_t i = 0; i < c->pieces_count; i++) {
            pieces[i] = *piece(c, i);
        }
        free(c->pieces);
        c->pieces = pieces;
        c->pieces_cap = cap;
        c->pieces_head = 0;
    }
    *piece(c, c->pieces_count++) =
        (struct output_piece){.at = c->out_gone + c->out.len, .block = block_hold(block), .bytes = bytes};
    c->pieces_bytes += bytes.len;
}

static void piece_drop(struct amqp09_client *c)
{
    block_release(piece(c, 0)->block);
    c->pieces_head = (c->pieces_head + 1) & (c->pieces_cap - 1);
    c->pieces_count--;
}

void amqp09_content(struct amqp09_client *c, uint16_t channel, struct span properties, struct span body)
{
    struct block *b = block_of(body);
    if (b == NULL) {
        content_frames_put(&c->out, channel, c->frame_max, properties, body);
        return;
    }
    assert(content_header_fits(properties.len, c->frame_max));
    content_header_put(&c->out, channel, properties, body.len);
    struct reader r = reader_of(body);
    const size_t body_max = content_body_max(c->frame_max);
    while (reader_left(&r) > 0) {
        const size_t n = reader_left(&r) < body_max ? reader_left(&r) : body_max;
        buf_u8(&c->out, AMQP_FRAME_BODY);
        buf_u16be(&c->out, channel);
        buf_u32be(&c->out, (uint32_t)n);
        piece_add(c, b, reader_span(&r, n));
        buf_u8(&c->out, AMQP_FRAME_END);
    }
}

static void charge_output(struct amqp09_client *c)
{
    budget_set(c->budget, BUDGET_OUTPUT, &c->out_charged, c->out.cap + c->pieces_bytes);
}

static void size_window(struct amqp09_client *c)
{
    const uint64_t window = budget_window(c->budget, BUDGET_OUTPUT, LIMIT_CONNECTION_OUTPUT_BYTES);
    c->out_window = window > OUTPUT_WINDOW_MIN ? window : OUTPUT_WINDOW_MIN;
}

void amqp09_output_drop(struct amqp09_client *c)
{
    while (c->pieces_count > 0) {
        piece_drop(c);
    }
    free(c->pieces);
    c->pieces = NULL;
    c->pieces_cap = c->pieces_head = 0;
    c->pieces_bytes = 0;
    c->out_gone += c->out.len;
    buf_deinit(&c->out);
    c->out_pos = 0;
    charge_output(c);
}

static void pause_deliveries(struct amqp09_client *c, bool is_paused)
{
    c->is_out_full = is_paused;
    list_each(item, &c->channel_list)
    {
        channel_queues_pause(list_entry(item, struct channel, link));
    }
}

static void resume_if_room(struct amqp09_client *c)
{
    if (amqp09_output_waiting(c) > c->out_window / 2) {
        return;
    }
    c->out_deliveries = 0;
    amqp09_set_pause(c, PAUSE_OUTPUT, false);
    if (list_is_empty(&c->starved_link)) {
        // The queues that are resumed first may fill the window, so they take turns at being first.
        if (budget_is_tight(c->budget, BUDGET_OUTPUT) && !list_is_empty(&c->channel_list)) {
            struct list *first = list_pop(&c->channel_list);
            list_add_tail(&c->channel_list, first);
            channel_queues_rotate(list_entry(first, struct channel, link));
        }
        pause_deliveries(c, false);
    }
}

bool amqp09_takes(struct amqp09_client *c, uint64_t bytes)
{
    const uint64_t left = budget_left(c->budget, BUDGET_OUTPUT);
    if (bytes < QUEUE_LARGE_DELIVERY_BYTES || left > 0) {
        return !c->is_out_full || amqp09_output_waiting(c) < left;
    }
    if (list_is_empty(&c->starved_link)) {
        list_add_tail(&c->service->starved, &c->starved_link);
    }
    if (!c->is_out_full) {
        pause_deliveries(c, true);
    }
    return false;
}

static void close_if_stuck(struct amqp09_client *c)
{
    const bool is_stuck =
        amqp09_output_waiting(c) >= QUEUE_LARGE_DELIVERY_BYTES && c->send_oct == c->stuck_taken_seen;
    c->stuck_seconds = is_stuck ? c->stuck_seconds + 1 : 0;
    c->stuck_taken_seen = c->send_oct;
    if (c->stuck_seconds >= STUCK_SECONDS_MAX && c->state != AMQP09_CLOSED) {
        log_warning("connection %s: closing: the client has read nothing for %d s, and other consumers need the "
                    "memory of the %zu bytes that wait for it",
                    c->session.name, STUCK_SECONDS_MAX, amqp09_output_waiting(c));
        amqp09_close_socket(c, true);
    }
}

// One at a time, because each may spend the budget again.
uint64_t connections_feed_starved(struct amqp09 *s)
{
    if (!budget_is_spent(s->shared->budget, BUDGET_OUTPUT)) {
        resume_if_room(list_entry(list_pop(&s->starved), struct amqp09_client, starved_link));
        return 0;
    }
    if (amqp09_now(s) >= s->stuck_check_at) {
        s->stuck_check_at = amqp09_later(s, STUCK_CHECK_MS);
        list_each(item, &s->connections)
        {
            close_if_stuck(list_entry(item, struct amqp09_client, link));
        }
    }
    return s->stuck_check_at;
}

void amqp09_out_done(struct amqp09_client *c)
{
    if (!c->is_flush_wanted && c->state != AMQP09_CLOSED) {
        c->is_flush_wanted = true;
        size_window(c);
        c->io.want_flush(c->io.ctx);
    }
    charge_output(c);
    const size_t waiting = amqp09_output_waiting(c);
    if (waiting <= c->out_window) {
        return;
    }
    if (!c->is_out_full) {
        pause_deliveries(c, true);
    }
    if (waiting > c->out_deliveries + 2 * c->out_window && !(c->pauses & PAUSE_OUTPUT)) {
        amqp09_set_pause(c, PAUSE_OUTPUT, true);
    }
}

void amqp09_mark_delivery(struct amqp09_client *c, const struct channel *ch, uint32_t consumer,
                              uint64_t bytes)
{
    c->out_deliveries = amqp09_output_waiting(c);
    uint64_t end = c->send_oct + c->out_deliveries;
    if (c->marks_count > 0) {
        struct taken_mark *last = &c->marks[(c->marks_head + c->marks_count - 1) & (c->marks_cap - 1)];
        if (last->channel_serial == ch->serial && last->consumer == consumer) {
            last->end = end;
            last->bytes += bytes;
            return;
        }
    }
    if (c->marks_count == c->marks_cap) {
        uint32_t cap = c->marks_cap == 0 ? 16 : c->marks_cap * 2;
        struct taken_mark *marks = mem_alloc(cap * sizeof(*marks));
        for (uint32_t i = 0; i < c->marks_count; i++) {
            marks[i] = c->marks[(c->marks_head + i) & (c->marks_cap - 1)];
        }
        free(c->marks);
        c->marks = marks;
        c->marks_cap = cap;
        c->marks_head = 0;
    }
    c->marks[(c->marks_head + c->marks_count++) & (c->marks_cap - 1)] =
        (struct taken_mark){.channel_serial = ch->serial,
                            .end = end,
                            .bytes = bytes,
                            .consumer = consumer,
                            .channel = ch->number};
}

// Tells the queues what the socket took.
static void report_taken(struct amqp09_client *c)
{
    while (c->marks_count > 0 && c->marks[c->marks_head].end <= c->send_oct) {
        const struct taken_mark *m = &c->marks[c->marks_head];
        struct channel *ch = map_get(&c->channels, m->channel);
        struct consumer *consumer =
            ch && ch->serial == m->channel_serial ? channel_consumer(ch, m->consumer) : NULL;
        if (consumer && consumer->queue->base.session) {
            queue_session_taken(consumer->queue->base.session, m->consumer, m->bytes);
        }
        c->marks_head = (c->marks_head + 1) & (c->marks_cap - 1);
        c->marks_count--;
    }
}

static void pass_over(struct amqp09_client *c, size_t n)
{
    while (n > 0) {
        struct output_piece *p = c->pieces_count > 0 ? piece(c, 0) : NULL;
        if (p != NULL && p->at == c->out_gone + c->out_pos) {
            const size_t k = n < p->bytes.len ? n : p->bytes.len;
            p->bytes = span_of(p->bytes.ptr + k, p->bytes.len - k);
            c->pieces_bytes -= k;
            n -= k;
            if (p->bytes.len == 0) {
                piece_drop(c);
            }
        } else {
            const size_t left = (p != NULL ? (size_t)(p->at - c->out_gone) : c->out.len) - c->out_pos;
            const size_t k = n < left ? n : left;
            c->out_pos += k;
            n -= k;
        }
    }
}

void amqp09_output_taken(struct amqp09_client *c, size_t n)
{
    assert(n <= amqp09_output_waiting(c));
    c->send_oct += n;
    session_count_bytes(&c->session, HISTORY_SENT, n);
    c->send_cnt++;
    pass_over(c, n);
    if (c->out_pos == c->out.len) {
        c->out_gone += c->out_pos;
        c->out.len = c->out_pos = 0;
        buf_shrink(&c->out, OUTPUT_KEEP_BYTES);
        budget_trim(c->budget, BUDGET_OUTPUT, &c->out);
    } else if (c->out_pos >= OUTPUT_COMPACT_BYTES && c->out_pos >= c->out.len / 2) {
        buf_consume(&c->out, c->out_pos);
        c->out_gone += c->out_pos;
        c->out_pos = 0;
    }
    if (amqp09_output_waiting(c) == 0) {
        c->is_flush_wanted = false;
    }
    report_taken(c);
    charge_output(c);
    size_window(c);
    if (c->is_out_full) {
        resume_if_room(c);
    }
}

// ---- pausing ------------------------------------------------------------------------------------

bool amqp09_is_paused(const struct amqp09_client *c)
{
    // Only a running connection owes anything to others; during close and handshake input is small and looked
    // at, unless the login is waiting.
    return c->state == AMQP09_RUNNING ? c->pauses != 0 || c->throttles > 0
                                          : c->state == AMQP09_STARTING && (c->pauses & PAUSE_LOGIN);
}

void amqp09_reading_changed(struct amqp09_client *c)
{
    bool is_paused = amqp09_is_paused(c);
    if (!is_paused && c->has_backlog && list_is_empty(&c->resume_link) && !c->is_parsing) {
        list_add_tail(&c->service->resumed, &c->resume_link);  // amqp09_resume comes back here.
    }
    bool is_on = !is_paused && !c->has_backlog;
    if (is_on == c->is_reading || c->state == AMQP09_CLOSED) {
        return;
    }
    c->is_reading = is_on;
    amqp09_watch_stall(c);
    c->io.set_reading(c->io.ctx, is_on);
    if (is_on) {
        // The monitor was paused with the socket; silence counts from now.
        c->beat_missed = 0;
        c->beat_recv_seen = c->recv_oct - 1;
    }
}

void amqp09_set_pause(struct amqp09_client *c, uint32_t bit, bool is_on)
{
    c->pauses = is_on ? c->pauses | bit : c->pauses & ~bit;
    amqp09_reading_changed(c);
}

void amqp09_throttle(struct amqp09_client *c, int change)
{
    assert(change > 0 || c->throttles > 0);
    c->throttles += (uint32_t)change;
    amqp09_reading_changed(c);
}

// ---- blocked by an alarm (data-plane §1.14) -----------------------------------------------------

void amqp09_note_publish(struct amqp09_client *c)
{
    uint32_t alarms = session_service_alarms(c->session.service);
    if (alarms == 0 || (c->pauses & PAUSE_BLOCKED)) {
        return;
    }
    if (c->has_blocked) {
        const char *reason = alarms == SESSION_ALARM_MEMORY ? "low on memory"
                             : alarms == SESSION_ALARM_DISK ? "low on disk"
                                                           : "low on memory & disk";
        amqp_send_connection_blocked(amqp09_out(c), 0,
                                     &(struct amqp_connection_blocked){.reason = span_str(reason)});
        amqp09_out_done(c);
        c->is_blocked_told = true;
    }
    amqp09_set_pause(c, PAUSE_BLOCKED, true);
}

void amqp09_set_blocked(struct amqp09_client *c, uint32_t alarms)
{
    if (alarms != 0 || !(c->pauses & PAUSE_BLOCKED)) {
        return;
    }
    if (c->is_blocked_told) {
        amqp_send_connection_unblocked(amqp09_out(c), 0, &(struct amqp_connection_unblocked){});
        amqp09_out_done(c);
        c->is_blocked_told = false;
    }
    amqp09_set_pause(c, PAUSE_BLOCKED, false);
}
