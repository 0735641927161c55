// SPDX-License-Identifier: Apache-2.0
// The end of a connection: by an error, by the client's close, or because the client is gone.
//
// In the last two cases the connection is "leaving". Each channel first works off the frames that it has
// received, and then ends as if the client had closed it. close-ok follows when the last channel and
// the connection's exclusive queues are gone.
#include "node/base/log.h"
#include "node/protocol/amqp09/reply.h"
#include "node/protocol/amqp09/service.h"
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    CLOSED_LINGER_MS = 1000,  // After close-ok, for the client to close the socket.
    CLOSE_TIMEOUT_S = 30,     // The longest wait for close-ok.
    // A leaving connection fails when no channel has moved for this long. The limit is above that of any
    // single operation, so that an operation's own error comes first.
    LEAVE_TIMEOUT_MS = 12000,
};

// Outlives the connection if the broker answers late.
struct queue_deletion {
    struct amqp09_client *connection;  // NULL once it does not wait any more.
};

// Returns whether `done` will be called.
static bool delete_exclusive_queues(struct amqp09_client *c, broker_done_fn *done, void *ctx)
{
    const bool is_due = c->session.is_open && !c->has_released_queues;
    c->has_released_queues = true;
    return is_due && broker_connection_closed(c->service->shared->broker, c->session.id, done, ctx);
}

void amqp09_release(struct amqp09_client *c)
{
    handshake_release(c);
    list_each(item, &c->channel_list)
    {
        channel_release(list_entry(item, struct channel, link));
    }
    assert(map_count(&c->channels) == 0);
    assert(list_is_empty(&c->held));
    delete_exclusive_queues(c, NULL, NULL);
    if (c->deletion) {
        c->deletion->connection = NULL;
        c->deletion = NULL;
    }
}

void amqp09_close_socket(struct amqp09_client *c, bool is_abrupt)
{
    if (c->state == AMQP09_CLOSED) {
        return;
    }
    c->state = AMQP09_CLOSED;
    c->state_deadline = c->beat_send_at = c->beat_check_at = c->stall_check_at = UINT64_MAX;
    c->is_peer_gone |= is_abrupt;
    amqp09_release(c);
    c->io.close(c->io.ctx, c->is_peer_gone);
}

void amqp09_fail(struct amqp09_client *c, uint16_t code, uint32_t method, const char *format, ...)
{
    if (c->state == AMQP09_CLOSING || c->state == AMQP09_SILENT || c->state == AMQP09_CLOSED) {
        return;
    }
    char text[400];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof(text), format, args);
    va_end(args);
    log_warning("connection %s: closing: %u %s: %s", c->session.name, code, reply_name(code), text);
    if (c->state == AMQP09_HEADER || c->state == AMQP09_STARTING) {
        handshake_drop(c);
        return;
    }
    const bool was_leaving = c->state == AMQP09_LEAVING;
    c->state = AMQP09_CLOSING;
    amqp09_release(c);
    char reply[REPLY_TEXT_BYTES + 1];
    amqp_send_connection_close(amqp09_out(c), 0,
                               &(struct amqp_connection_close){.reply_code = code,
                                                               .reply_text = reply_text(reply, code, text),
                                                               .class_id = (uint16_t)(method >> 16),
                                                               .method_id = (uint16_t)method});
    amqp09_out_done(c);
    if (was_leaving) {
        amqp09_close_socket(c, false);  // The client has said its last word.
        return;
    }
    const uint32_t wait_s =
        c->heartbeat_s > 0 && c->heartbeat_s < CLOSE_TIMEOUT_S ? c->heartbeat_s : CLOSE_TIMEOUT_S;
    c->state_deadline = amqp09_later(c->service, (uint64_t)wait_s * 1000);
    amqp09_reading_changed(c);
}

// ---- leaving ------------------------------------------------------------------------------------

// Some clients report an error if the end of the stream comes right behind close-ok, so the client gets the
// chance to close the socket first.
static void answer_close(struct amqp09_client *c)
{
    amqp_send_connection_close_ok(amqp09_out(c), 0, &(struct amqp_connection_close_ok){});
    amqp09_out_done(c);
    if (c->is_peer_gone || c->is_hung_up) {
        amqp09_close_socket(c, false);
        return;
    }
    c->state = AMQP09_SILENT;
    c->state_deadline = amqp09_later(c->service, CLOSED_LINGER_MS);
    amqp09_release(c);
    session_end(&c->session);
    amqp09_reading_changed(c);
}

static void exclusive_queues_deleted(void *ctx, const struct broker_result *r)
{
    struct queue_deletion *deletion = ctx;
    (void)r;  // After a failure the broker keeps trying by itself.
    if (deletion->connection) {
        answer_close(deletion->connection);
    }
    free(deletion);
}

void amqp09_leave_go_on(struct amqp09_client *c)
{
    if (c->state != AMQP09_LEAVING || !list_is_empty(&c->channel_list) || c->deletion) {
        return;
    }
    struct queue_deletion *deletion = mem_alloc(sizeof(*deletion));
    deletion->connection = c;
    if (delete_exclusive_queues(c, exclusive_queues_deleted, deletion)) {
        c->deletion = deletion;
        amqp09_note_progress(c);
    } else {
        free(deletion);
        answer_close(c);
    }
}

void amqp09_note_progress(struct amqp09_client *c)
{
    if (c->state == AMQP09_LEAVING) {
        c->state_deadline = amqp09_later(c->service, LEAVE_TIMEOUT_MS);
    }
}

void amqp09_leave(struct amqp09_client *c)
{
    if (c->state != AMQP09_RUNNING) {
        answer_close(c);
        return;
    }
    c->state = AMQP09_LEAVING;
    amqp09_note_progress(c);
    amqp09_reading_changed(c);
    c->io.want_flush(c->io.ctx);  // The driver reads the new deadline.
    // Channels with nothing to work off end in this same turn, so that a message which one of them gives back
    // is not delivered to the next.
    list_each(item, &c->channel_list)
    {
        struct channel *ch = list_entry(item, struct channel, link);
        if (channel_is_idle(ch)) {
            channel_leave(ch, false);
        } else {
            channel_go_on_later(ch);
        }
    }
    amqp09_leave_go_on(c);
}

bool amqp09_hangup(struct amqp09_client *c, enum hangup how)
{
    if (c->state == AMQP09_LEAVING) {
        c->is_peer_gone |= how == HANGUP_BROKEN;  // Otherwise the client may still be waiting for close-ok.
        c->is_hung_up = true;
        return true;
    }
    if (c->state == AMQP09_SILENT && how == HANGUP_END_OF_INPUT) {
        amqp09_close_socket(c, false);  // The last frames may not have been written yet.
        return true;
    }
    if (c->state != AMQP09_RUNNING) {
        return how == HANGUP_UNREAD && !(c->pauses & PAUSE_LOGIN);
    }
    // A pause for the queues is short, and the rest of the input is read after it. An alarm may last for
    // hours, a back end may be slow to renew a secret, and a client that is gone will never take its output.
    if (how == HANGUP_UNREAD && !(c->pauses & (PAUSE_BLOCKED | PAUSE_OUTPUT | PAUSE_LOGIN))) {
        c->is_hung_up = true;
        return true;
    }
    log_warning("connection %s: client unexpectedly closed TCP connection", c->session.name);
    c->is_peer_gone = true;
    amqp09_leave(c);
    return true;
}
