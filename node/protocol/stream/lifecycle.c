// SPDX-License-Identifier: Apache-2.0
// A connection's states, deadlines and heartbeats, and the ways in which it ends.
#include "node/base/log.h"
#include "node/base/minmax.h"
#include "node/protocol/stream/client.h"

#define HANDSHAKE_STEP_MS 10000
#define HANDSHAKE_STEP_NS (HANDSHAKE_STEP_MS * NS_PER_S / 1000)
#define REFUSAL_DELAY_NS (3 * NS_PER_S)
#define CLOSING_NS (5 * NS_PER_S)
// How long commands that were received may still wait after the client has closed its side.
#define INPUT_ENDED_NS (10 * NS_PER_S)

static void stop_work(struct stream_client *c)
{
    if (c->request.query) {
        stream_query_cancel(c->request.query);
        c->request.query = NULL;
    }
    publishers_drop(c, 0);
    subscriptions_drop(c, 0);
    c->wait = CLIENT_WAITS_NOT;
    c->wait_until_ns = c->update_until_ns = UINT64_MAX;
}

void client_enter(struct stream_client *c, enum client_state state)
{
    assert(state >= c->state);
    c->state = state;
    c->session.handshake_ms = HANDSHAKE_STEP_MS;
    c->state_until_ns = state < CLIENT_OPEN        ? client_now(c) + HANDSHAKE_STEP_NS
                        : state == CLIENT_REFUSING ? client_now(c) + REFUSAL_DELAY_NS
                        : state == CLIENT_CLOSING  ? client_now(c) + CLOSING_NS
                                                   : UINT64_MAX;
    if (state > CLIENT_OPEN) {
        stop_work(c);
    }
}

void client_disconnect(struct stream_client *c, const char *problem)
{
    if (c->state == CLIENT_CLOSED) {
        return;
    }
    if (problem) {
        log_warning("connection %s: closing: %s", c->session.name, problem);
    }
    client_enter(c, CLIENT_CLOSED);
    client_socket_close(c->socket, false);
}

void client_fail(struct stream_client *c, enum stream_code code, const char *reason)
{
    client_count_code(c, code, 1);
    if (c->state < CLIENT_OPEN) {
        client_disconnect(c, reason);
    } else if (c->state == CLIENT_OPEN) {
        log_warning("connection %s: closing: %s", c->session.name, reason);
        client_enter(c, CLIENT_CLOSING);
        struct buf *out = &c->output.frames;
        const size_t at = stream_frame_begin_request(out, STREAM_KEY_CLOSE, ++c->last_correlation);
        buf_u16be(out, (uint16_t)code);
        stream_frame_put_string(out, span_of(reason, strnlen(reason, INT16_MAX)));
        client_send(c, at);
        client_mark_due(c);
    }
}

void client_refuse(struct stream_client *c, enum stream_code code)
{
    c->refusal = code;
    client_enter(c, CLIENT_REFUSING);
}

bool client_hangup(void *connection, enum hangup how)
{
    struct stream_client *c = connection;
    // An alarm can last for long, and a consumer that is gone must not stay active meanwhile.
    const bool can_finish = c->state == CLIENT_OPEN && c->wait != CLIENT_WAITS_FOR_ALARM;
    const bool has_commands = how == HANGUP_UNREAD || c->wait != CLIENT_WAITS_NOT || c->input.len > 0;
    if (how == HANGUP_BROKEN || !can_finish || !has_commands) {
        if (c->state == CLIENT_OPEN) {
            log_info("connection %s: the client left without a Close command", c->session.name);
        }
        return false;
    }
    c->has_input_ended = how == HANGUP_END_OF_INPUT;
    c->state_until_ns = client_now(c) + INPUT_ENDED_NS;
    client_mark_due(c);
    return true;
}

// ---- time ----

static bool has_heartbeats(const struct stream_client *c)
{
    return c->heartbeat_s > 0 && (c->state == CLIENT_AWAITS_OPEN || c->state == CLIENT_OPEN);
}

// Unsent output will do as a heartbeat once the client reads it.
static uint64_t heartbeat_due_ns(const struct stream_client *c)
{
    const bool is_needed = has_heartbeats(c) && stream_output_bytes(&c->output) == 0;
    return is_needed ? c->sent_ns + c->heartbeat_s * NS_PER_S / 2 : UINT64_MAX;
}

// A client that is not read cannot be heard.
static uint64_t silence_until_ns(const struct stream_client *c)
{
    return has_heartbeats(c) && c->is_reading ? c->received_ns + 2 * NS_PER_S * c->heartbeat_s : UINT64_MAX;
}

uint64_t client_deadline(const void *connection)
{
    const struct stream_client *c = connection;
    return min_u64(min_u64(c->state_until_ns, min_u64(c->wait_until_ns, c->update_until_ns)),
                   min_u64(heartbeat_due_ns(c), silence_until_ns(c)));
}

void client_tick(void *connection)
{
    struct stream_client *c = connection;
    const uint64_t now = client_now(c);
    if (now >= c->state_until_ns) {
        if (c->state == CLIENT_REFUSING) {
            client_respond(c, c->refusal);
        }
        client_disconnect(c, c->state < CLIENT_OPEN ? "the handshake timed out" : NULL);
    } else if (now >= silence_until_ns(c)) {
        client_disconnect(c, "the client missed two heartbeats");
    } else if (now >= c->update_until_ns) {
        client_disconnect(c, "a consumer update was not answered in time");
    } else if (now >= c->wait_until_ns && c->wait == CLIENT_WAITS_FOR_OUTPUT) {
        client_disconnect(c, "the client sends commands but does not read their answers");
    } else if (now >= c->wait_until_ns) {
        client_resume(c);
    } else if (now >= heartbeat_due_ns(c)) {
        client_send(c, stream_frame_begin(&c->output.frames, STREAM_KEY_HEARTBEAT, 1));
    }
}
