// SPDX-License-Identifier: Apache-2.0
// Connection core: input to frames, frames to channels, framing errors.
//
// Input is parsed where it lies (the worker's shared read buffer); only a frame that is cut off is copied
// into `rest` and completed there. Contents that span reads are copied by their channels when the parsing of
// a piece of input ends (connection.held). While there is a reason to pause, nothing is parsed and the socket
// is not read: what came already lies in `rest`, at most one read and one frame.
//
// After an error the input is still framed, so that close-ok is recognised, but nothing else is looked at;
// after a framing error nothing is looked at any more. In both cases the socket goes after a bounded time
// (data-plane §1.5).
//
// Nothing here destroys the connection or calls it back: io.close asks the driver to.
#include "node/protocol/amqp09/reply.h"
#include "node/protocol/amqp09/service.h"
#include "node/base/log.h"
#include "proto/amqp09/table.h"
#include <stdio.h>
#include <stdlib.h>

enum {
    INITIAL_FRAME_MAX = 8192,     // Until tune-ok (data-plane §1.3).
    FRAME_ERROR_DELAY_MS = 3000,  // From a framing error to the end.
    FRAME_FUDGE_BYTES = 8,        // RabbitMQ lets a payload be as large as frame_max (data-plane §1.4).
};

// ---- life ---------------------------------------------------------------------------------------

static void forced(struct session *session, const char *reason)
{
    amqp09_fail(container_of(session, struct amqp09_client, session), REPLY_CONNECTION_FORCED, 0, "%s", reason);
}

static void alarms_changed(struct session *session, uint32_t alarms)
{
    struct amqp09_client *c = container_of(session, struct amqp09_client, session);
    amqp09_set_blocked(c, alarms);
    list_each(item, &c->channel_list)
    {
        channel_check_unacked(list_entry(item, struct channel, link));
    }
}

static void access_changed(struct session *session)
{
    list_each(item, &container_of(session, struct amqp09_client, session)->channel_list)
    {
        channel_consumers_recheck(list_entry(item, struct channel, link));
    }
}

static const struct session_protocol protocol = {.name = "AMQP 0-9-1",
                                                 .describe = amqp09_describe,
                                                 .close = forced,
                                                 .cursor_open = amqp09_cursor_open,
                                                 .cursor_step = amqp09_cursor_step,
                                                 .login_done = handshake_login_done,
                                                 .access_answered = handshake_access_answered,
                                                 .access_changed = access_changed,
                                                 .alarms_changed = alarms_changed};

struct amqp09_client *amqp09_client_create(struct amqp09 *s, const struct amqp09_io *io,
                                     const struct client_peer *peer)
{
    struct amqp09_client *c = mem_zalloc(sizeof(*c));
    c->service = s;
    c->budget = s->shared->budget;
    c->metrics = s->config.metrics;
    c->io = *io;
    session_init(&c->session, s->config.sessions, &protocol, peer);
    c->session.handshake_ms = s->config.handshake_timeout_ms;
    c->state = AMQP09_HEADER;
    c->need = AMQP_HEADER_BYTES;
    c->frame_max = s->config.initial_frame_max != 0 ? s->config.initial_frame_max : INITIAL_FRAME_MAX;
    c->payload_max = c->frame_max;
    c->is_reading = true;
    c->state_deadline = amqp09_later(s, s->config.handshake_timeout_ms);
    c->beat_send_at = c->beat_check_at = c->stall_check_at = UINT64_MAX;
    list_init(&c->resume_link);
    list_init(&c->partial_link);
    list_init(&c->starved_link);
    list_init(&c->held);
    list_init(&c->channel_list);
    map_init_u64(&c->channels);
    list_add_tail(&s->connections, &c->link);
    return c;
}

void amqp09_client_destroy(struct amqp09_client *c)
{
    assert(!c->is_parsing);
    c->state = AMQP09_CLOSED;
    c->is_peer_gone = true;
    amqp09_release(c);
    session_end(&c->session);
    if (c->partial_bytes > 0) {
        amqp09_partial_changed(c->service, c, -(int64_t)c->partial_bytes);
    }
    list_remove(&c->link);
    list_remove(&c->resume_link);
    list_remove(&c->partial_link);
    list_remove(&c->starved_link);
    map_deinit(&c->channels);
    buf_deinit(&c->rest);
    budget_set(c->budget, BUDGET_INPUT, &c->input_charged, 0);
    amqp09_output_drop(c);
    buf_deinit(&c->client_properties);
    buf_deinit(&c->awaited_vhost);
    free(c->marks);
    session_deinit(&c->session);
    free(c);
}

const char *amqp09_state_name(const struct amqp09_client *c)
{
    static const char *const names[] = {
        [AMQP09_HEADER] = "starting", [AMQP09_STARTING] = "starting",
        [AMQP09_TUNING] = "tuning",   [AMQP09_OPENING] = "opening",
        [AMQP09_RUNNING] = "running", [AMQP09_CLOSING] = "closing",
        [AMQP09_SILENT] = "closing",  [AMQP09_CLOSED] = "closed",
        [AMQP09_LEAVING] = "closing",
    };
    if (c->state == AMQP09_RUNNING) {
        return c->pauses & PAUSE_BLOCKED ? "blocked" : c->pauses || c->throttles ? "flow" : "running";
    }
    return names[c->state];
}

bool amqp09_is_open(const struct amqp09_client *c)
{
    return c->state == AMQP09_RUNNING;
}

struct channel *amqp09_channel(struct amqp09_client *c, uint16_t number)
{
    if (!c->channel_last || c->channel_last->number != number) {
        c->channel_last = map_get(&c->channels, number);
    }
    return c->channel_last;
}

void amqp09_forget_channel(struct amqp09_client *c, struct channel *ch)
{
    if (c->channel_last == ch) {
        c->channel_last = NULL;
    }
    (void)map_remove(&c->channels, ch->number);  // The value is `ch`.
    list_remove(&ch->link);
    session_channel_remove(&c->session, ch->number);
}

// ---- errors -------------------------------------------------------------------------------------

// Octets as RabbitMQ prints them: <<"text">> or <<1,2,3>>.
static void print_octets(struct buf *to, struct span octets)
{
    bool is_text = octets.len > 0;
    for (size_t i = 0; i < octets.len; i++) {
        is_text = is_text && octets.ptr[i] >= ' ' && octets.ptr[i] <= '~';
    }
    buf_printf(to, is_text ? "<<\"" : "<<");
    for (size_t i = 0; i < octets.len; i++) {
        uint8_t c = octets.ptr[i];
        if (is_text) {
            buf_printf(to, c == '"' || c == '\\' ? "\\%c" : "%c", c);
        } else {
            buf_printf(to, i > 0 ? ",%u" : "%u", c);
        }
    }
    buf_printf(to, is_text ? "\">>" : ">>");
}

enum { OCTETS_SHOWN = 16 };

// A frame of the wrong kind: its type and how it starts, then `why`.
static void fail_odd_frame(struct amqp09_client *c, uint16_t code, uint8_t type, struct span payload,
                           const char *why)
{
    bool is_long = payload.len > OCTETS_SHOWN;
    struct buf octets;
    buf_init(&octets);
    print_octets(&octets, is_long ? span_of(payload.ptr, OCTETS_SHOWN) : payload);
    amqp09_fail(c, code, 0, "type %u, %s octets = %.*s%s", type, is_long ? "first 16" : "all",
                    (int)octets.len, (const char *)octets.ptr, why);
    buf_deinit(&octets);
}

// The input cannot be framed any more.
static void fail_frame(struct amqp09_client *c, enum rc rc, const struct amqp_frame_fault *fault)
{
    if (rc == RC_TOO_LARGE) {
        uint32_t max =
            c->payload_max > FRAME_FUDGE_BYTES ? c->payload_max - FRAME_FUDGE_BYTES : c->payload_max;
        amqp09_fail(c, REPLY_FRAME_ERROR, 0, "type %u, all octets = <<>>: {frame_too_large,%u,%u}",
                        fault->type, fault->size, max);
    } else {
        char why[48];
        snprintf(why, sizeof(why), ": {invalid_frame_end_marker,%u}", fault->end);
        fail_odd_frame(c, REPLY_FRAME_ERROR, fault->type, fault->payload, why);
    }
    if (c->state == AMQP09_CLOSING) {
        c->state = AMQP09_SILENT;
        c->state_deadline = amqp09_later(c->service, FRAME_ERROR_DELAY_MS);
    }
}

// ---- channel 0 ----------------------------------------------------------------------------------

static void method_on_zero(struct amqp09_client *c, const struct amqp_method *m)
{
    if (m->id == AMQP_CONNECTION_CLOSE_ID && c->state >= AMQP09_TUNING) {
        amqp09_leave(c);
        return;
    }
    switch (c->state) {
    case AMQP09_STARTING:
    case AMQP09_TUNING:
    case AMQP09_OPENING:
        handshake_method(c, m);
        break;
    case AMQP09_RUNNING:
        if (m->id == AMQP_CONNECTION_UPDATE_SECRET_ID) {
            handshake_login_done(&c->session, session_renew(&c->session, m->connection_update_secret.new_secret));
        } else {
            amqp09_fail(c, REPLY_CHANNEL_ERROR, m->id, "unexpected method in connection state running");
        }
        break;
    case AMQP09_CLOSING:
        if (m->id == AMQP_CONNECTION_CLOSE_OK_ID) {
            amqp09_close_socket(c, false);
        }
        break;
    default:
        break;
    }
}

// Reads a method for whoever; false: the connection has failed (or did not care).
bool amqp09_read_method(struct amqp09_client *c, struct span payload, struct amqp_method *m)
{
    enum rc rc = amqp_method_read(payload, m);
    if (rc == RC_OK) {
        return true;
    }
    if (c->state == AMQP09_CLOSING) {
        return false;
    }
    if (rc == RC_NOT_FOUND) {
        amqp09_fail(c, REPLY_COMMAND_INVALID, 0, "unknown method %u.%u", m->id >> 16, m->id & 0xFFFF);
    } else if (rc == RC_INVALID) {
        amqp09_fail(c, REPLY_FRAME_ERROR, 0, "Malformed UTF-8 in shortstr");
    } else {
        enum { IDS_BYTES = 4 };
        struct reader r = reader_of(payload);
        (void)reader_span(&r, payload.len < IDS_BYTES ? payload.len : IDS_BYTES);
        size_t len = reader_left(&r);
        struct buf octets;
        buf_init(&octets);
        print_octets(&octets, reader_span(&r, len < REPLY_TEXT_BYTES ? len : REPLY_TEXT_BYTES));
        amqp09_fail(c, REPLY_FRAME_ERROR, m->id, "cannot decode %.*s", (int)octets.len,
                        (const char *)octets.ptr);
        buf_deinit(&octets);
    }
    return false;
}

// ---- frames -------------------------------------------------------------------------------------

static void frame_on_zero(struct amqp09_client *c, const struct amqp_frame *f)
{
    struct amqp_method m;
    switch (f->type) {
    case AMQP_FRAME_METHOD:
        if (amqp09_read_method(c, f->payload, &m)) {
            method_on_zero(c, &m);
        }
        break;
    case AMQP_FRAME_HEARTBEAT:
        if (f->payload.len > 0) {
            fail_odd_frame(c, REPLY_FRAME_ERROR, f->type, f->payload, ": unknown_frame");
        }
        break;
    default:
        fail_odd_frame(c, REPLY_UNEXPECTED_FRAME, f->type, f->payload, "");
        break;
    }
}

static void open_channel(struct amqp09_client *c, const struct amqp_frame *f)
{
    struct amqp_method m;
    if (f->type != AMQP_FRAME_METHOD) {
        amqp09_fail(c, REPLY_UNEXPECTED_FRAME, 0, "expected method frame, got non method frame instead");
        return;
    }
    if (!amqp09_read_method(c, f->payload, &m)) {
        return;
    }
    if (m.id == AMQP_CHANNEL_CLOSE_OK_ID) {
        return;  // Of a channel that both sides closed at once.
    }
    if (m.id != AMQP_CHANNEL_OPEN_ID) {
        amqp09_fail(c, REPLY_CHANNEL_ERROR, m.id, "expected 'channel.open'");
        return;
    }
    if (c->channel_max > 0 && map_count(&c->channels) >= c->channel_max) {
        amqp09_fail(c, REPLY_NOT_ALLOWED, 0,
                        "number of channels opened (%u) has reached the negotiated channel_max (%u)",
                        map_count(&c->channels), c->channel_max);
        return;
    }
    struct session_error error;
    if (!session_channel_add(&c->session, f->channel, &error)) {
        amqp09_fail(c, error.code, 0, "%s", error.text);
        return;
    }
    struct channel *ch = channel_create(c, f->channel);
    amqp_send_channel_open_ok(channel_out(ch), ch->number, &(struct amqp_channel_open_ok){});
    channel_out_done(ch);
}

static void channel_or_open(struct amqp09_client *c, const struct amqp_frame *f)
{
    struct channel *ch = amqp09_channel(c, f->channel);
    if (ch) {
        channel_frame(ch, f->type, f->payload);
    } else {
        open_channel(c, f);
    }
}

static void frame(struct amqp09_client *c, const struct amqp_frame *f)
{
    if (c->state == AMQP09_CLOSING) {
        if (f->channel == 0 && f->type == AMQP_FRAME_METHOD) {
            frame_on_zero(c, f);
        }
        return;
    }
    if (f->type != AMQP_FRAME_METHOD && f->type != AMQP_FRAME_HEADER && f->type != AMQP_FRAME_BODY &&
        f->type != AMQP_FRAME_HEARTBEAT) {
        fail_odd_frame(c, REPLY_FRAME_ERROR, f->type, f->payload, ": unknown_frame");
        return;
    }
    if (f->channel == 0) {
        frame_on_zero(c, f);
        return;
    }
    if (f->type == AMQP_FRAME_HEARTBEAT) {
        fail_odd_frame(c, REPLY_UNEXPECTED_FRAME, f->type, f->payload, "");
        return;
    }
    if (c->state != AMQP09_RUNNING) {
        fail_odd_frame(c, REPLY_UNEXPECTED_FRAME, f->type, f->payload, "");
        return;
    }
    channel_or_open(c, f);
}

static void hold_contents(struct amqp09_client *c)
{
    list_each(item, &c->held)
    {
        channel_hold(list_entry(item, struct channel, held_link));
    }
}

void amqp09_replay(struct amqp09_client *c, uint16_t channel, struct span frames)
{
    if (frames.len == 0) {
        return;
    }
    struct reader r = reader_of(frames);
    while (reader_left(&r) > 0 && (c->state == AMQP09_RUNNING || c->state == AMQP09_LEAVING)) {
        struct amqp_frame f = {.type = reader_u8(&r), .channel = channel};
        f.payload = reader_str32(&r);
        channel_or_open(c, &f);
    }
    hold_contents(c);
    struct channel *ch = amqp09_channel(c, channel);
    if (ch) {
        channel_go_on_later(ch);
    }
}

static void protocol_header(struct amqp09_client *c, const uint8_t *header)
{
    if (amqp_protocol_of(header) != AMQP_PROTOCOL_0_9_1 && c->io.pass_on && c->io.pass_on(c->io.ctx)) {
        c->state = AMQP09_CLOSED;
        return;
    }
    switch (amqp_protocol_of(header)) {
    case AMQP_PROTOCOL_0_9_1:
        handshake_begin(c);
        return;
    case AMQP_PROTOCOL_ANSWER_091:
        buf_bytes(amqp09_out(c), amqp_header_091, AMQP_HEADER_BYTES);
        break;
    case AMQP_PROTOCOL_1_0_SASL:  // No guest has taken it.
    case AMQP_PROTOCOL_ANSWER_SASL:
        buf_bytes(amqp09_out(c), amqp_header_sasl, AMQP_HEADER_BYTES);
        break;
    }
    amqp09_out_done(c);
    log_info("connection %s: not AMQP 0-9-1, closed", c->session.name);
    amqp09_close_socket(c, false);
}

// ---- input --------------------------------------------------------------------------------------

// Whether input is thrown away.
static bool is_deaf(const struct amqp09_client *c)
{
    return c->state == AMQP09_LEAVING || c->state == AMQP09_SILENT || c->state == AMQP09_CLOSED;
}

// Parses whole frames from `in`; returns the bytes used. What is left is less than a frame (c->need says how
// much is wanted), or waits because the connection paused.
static size_t parse(struct amqp09_client *c, struct span in)
{
    size_t used_all = 0;
    while (!is_deaf(c) && !amqp09_is_paused(c)) {
        struct span left = span_of(in.ptr + used_all, in.len - used_all);
        size_t used = 0;
        if (c->state == AMQP09_HEADER) {
            if (left.len < AMQP_HEADER_BYTES) {
                c->need = AMQP_HEADER_BYTES;
                break;
            }
            used_all += AMQP_HEADER_BYTES;
            protocol_header(c, left.ptr);
            continue;
        }
        struct amqp_frame f;
        struct amqp_frame_fault fault;
        enum rc rc = amqp_frame_read(left, c->payload_max, &f, &used, &fault);
        if (rc == RC_MORE) {
            c->need = used;
            break;
        }
        if (rc != RC_OK) {
            fail_frame(c, rc, &fault);
            break;
        }
        used_all += used;
        frame(c, &f);
    }
    if (amqp09_is_paused(c)) {
        c->need = AMQP_FRAME_HEAD_BYTES;  // Not known: nothing was looked at.
    }
    hold_contents(c);  // The bytes may move or go: whoever points into them copies now.
    if (is_deaf(c)) {
        return in.len;
    }
    return used_all;
}

// Completes the cut-off frame in `rest` with the start of `in`; returns how much of `in` was used.
static size_t parse_rest(struct amqp09_client *c, struct span in)
{
    size_t used = 0;
    while (c->rest.len > 0 && !amqp09_is_paused(c)) {
        if (c->rest.len < c->need) {
            size_t n = c->need - c->rest.len < in.len - used ? c->need - c->rest.len : in.len - used;
            if (n == 0) {
                break;
            }
            buf_bytes(&c->rest, in.ptr + used, n);
            used += n;
            if (c->rest.len < c->need) {
                break;
            }
        }
        // `need` grows from the head to the whole frame: then nothing is used and the loop goes on.
        size_t n = parse(c, buf_span(&c->rest));
        buf_consume(&c->rest, n);
        if (is_deaf(c)) {
            c->rest.len = 0;
        }
    }
    return used;
}

// After parsing: what a pause left behind is parsed before anything more is read, or it would grow with every
// turn in which less is taken than a read brings.
static void backlog_changed(struct amqp09_client *c)
{
    budget_trim(c->budget, BUDGET_INPUT, &c->rest);
    amqp09_charge_input(c);
    c->has_backlog = c->rest.len > 0 && amqp09_is_paused(c);
    amqp09_reading_changed(c);
}

void amqp09_input(struct amqp09_client *c, struct span in)
{
    assert(!c->is_parsing);
    c->recv_oct += in.len;
    session_count_bytes(&c->session, HISTORY_RECEIVED, in.len);
    c->recv_cnt++;
    if (is_deaf(c)) {
        return;
    }
    c->is_parsing = true;
    size_t used = parse_rest(c, in);
    if (c->rest.len == 0) {
        used += parse(c, span_of(in.ptr + used, in.len - used));
    }
    if (used < in.len && !is_deaf(c)) {
        buf_bytes(&c->rest, in.ptr + used, in.len - used);
    }
    c->is_parsing = false;
    backlog_changed(c);
}

void amqp09_resume(struct amqp09_client *c)
{
    list_remove(&c->resume_link);
    if (is_deaf(c)) {
        c->rest.len = 0;
    }
    if (amqp09_is_paused(c) || c->rest.len == 0) {
        backlog_changed(c);
        return;
    }
    c->is_parsing = true;
    // Paused in the middle: `need` may be of a frame before. Whole frames are taken; a cut-off one stays.
    size_t n = parse(c, buf_span(&c->rest));
    buf_consume(&c->rest, n);
    if (is_deaf(c)) {
        c->rest.len = 0;
    }
    c->is_parsing = false;
    backlog_changed(c);
}
