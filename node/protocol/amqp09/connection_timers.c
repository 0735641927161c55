// SPDX-License-Identifier: Apache-2.0
// A connection's deadlines: the handshake, closing, heartbeats, and the checks of a socket that is not read.
//
// While we do not read a socket, the client's heartbeats and even its close cannot reach us. Two things stand
// in for them. If output is stuck, its progress shows whether the client is alive. If none is waiting, a
// heartbeat frame is written every second, which makes a closed socket answer with a reset.
#include "node/base/log.h"
#include "node/protocol/amqp09/reply.h"
#include "node/protocol/amqp09/service.h"

enum {
    STALL_CHECK_MS = 1000,
    STALL_SECONDS_MAX = 30,  // Neither side has read from the other for so long: the connection is closed.
};

uint64_t amqp09_deadline(const struct amqp09_client *c)
{
    uint64_t at = c->state_deadline;
    at = c->beat_send_at < at ? c->beat_send_at : at;
    at = c->stall_check_at < at ? c->stall_check_at : at;
    return c->beat_check_at < at ? c->beat_check_at : at;
}

static void send_heartbeat(struct amqp09_client *c)
{
    amqp_frame_heartbeat(amqp09_out(c));
    amqp09_out_done(c);
}

static void heartbeat_send(struct amqp09_client *c, uint64_t now)
{
    const uint64_t sent = c->send_oct + amqp09_output_waiting(c);
    if (sent == c->beat_sent_seen && (c->state == AMQP09_RUNNING || c->state == AMQP09_LEAVING)) {
        buf_shrink(&c->out, 0);
        buf_shrink(&c->rest, 0);
        amqp09_charge_input(c);
        send_heartbeat(c);
    }
    c->beat_sent_seen = c->send_oct + amqp09_output_waiting(c);
    c->beat_send_at = now + (uint64_t)c->heartbeat_s * 500000000u;
}

// After two checks in a row without a sign of life, the client is gone.
static void heartbeat_check(struct amqp09_client *c, uint64_t now)
{
    c->beat_check_at = now + (uint64_t)c->heartbeat_s * 1000000000u;
    const bool is_silent = c->is_reading ? c->recv_oct == c->beat_recv_seen
                                         : c->is_out_full && c->send_oct == c->beat_taken_seen;
    c->beat_missed = is_silent && c->state != AMQP09_LEAVING ? c->beat_missed + 1 : 0;
    c->beat_recv_seen = c->recv_oct;
    c->beat_taken_seen = c->send_oct;
    if (c->beat_missed >= 2) {
        log_warning("connection %s: missed heartbeats from client, timeout: %us", c->session.name,
                    c->heartbeat_s);
        amqp09_close_socket(c, true);
    }
}

void amqp09_watch_stall(struct amqp09_client *c)
{
    c->stall_check_at = c->is_reading ? UINT64_MAX : amqp09_later(c->service, STALL_CHECK_MS);
    c->stall_taken_seen = c->send_oct;
    c->stall_seconds = 0;
}

// Whether other clients could be waiting for this connection to end.
static bool holds_messages(const struct amqp09_client *c)
{
    list_each(item, &c->channel_list)
    {
        const struct channel *ch = list_entry(item, struct channel, link);
        if (ch->unacked.count > 0 || map_count(&ch->consumers) > 0) {
            return true;
        }
    }
    return false;
}

static void stall_check(struct amqp09_client *c)
{
    c->stall_check_at = amqp09_later(c->service, STALL_CHECK_MS);
    // A mere publisher that waits for a queue is left alone: what it sent before it closed is still to be
    // read.
    const bool is_urgent = (c->pauses & PAUSE_BLOCKED) || holds_messages(c);
    if (c->is_hung_up && (is_urgent || ++c->hung_up_seconds >= STALL_SECONDS_MAX)) {
        (void)amqp09_hangup(c, HANGUP_END_OF_INPUT);  // It keeps the connection until it has left.
        return;
    }
    // A client that an alarm blocks may be stuck in a write through no fault of its own.
    const bool is_stuck =
        c->is_out_full && c->send_oct == c->stall_taken_seen && !(c->pauses & PAUSE_BLOCKED);
    c->stall_seconds = is_stuck ? c->stall_seconds + 1 : 0;
    c->stall_taken_seen = c->send_oct;
    if (c->stall_seconds >= STALL_SECONDS_MAX) {
        log_warning("connection %s: closing: the client keeps sending but has read nothing for %d s, and %zu "
                    "bytes are waiting for it",
                    c->session.name, STALL_SECONDS_MAX, amqp09_output_waiting(c));
        amqp09_close_socket(c, true);
    } else if (is_urgent && c->state == AMQP09_RUNNING && amqp09_output_waiting(c) == 0) {
        send_heartbeat(c);
    }
}

static void state_timed_out(struct amqp09_client *c)
{
    if (c->state == AMQP09_LEAVING) {
        amqp09_fail(c, REPLY_INTERNAL_ERROR, AMQP_CONNECTION_CLOSE_ID,
                    "what was sent before the close could not be completed in time");
        return;
    }
    if (c->state != AMQP09_SILENT && c->state != AMQP09_CLOSING) {
        log_warning("connection %s: handshake_timeout in state %s", c->session.name, amqp09_state_name(c));
    }
    amqp09_close_socket(c, c->state != AMQP09_SILENT);
}

void amqp09_tick(struct amqp09_client *c)
{
    const uint64_t now = amqp09_now(c->service);
    // Closing the socket clears all deadlines, so no step runs after one that closed it.
    if (now >= c->state_deadline) {
        state_timed_out(c);
    }
    if (now >= c->beat_send_at) {
        heartbeat_send(c, now);
    }
    if (now >= c->beat_check_at) {
        heartbeat_check(c, now);
    }
    if (now >= c->stall_check_at) {
        stall_check(c);
    }
}
