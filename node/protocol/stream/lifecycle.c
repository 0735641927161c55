// SPDX-License-Identifier: Apache-2.0
// A connection's states and timers, and the ways in which it ends.
#include "node/base/log.h"
#include "node/base/minmax.h"
#include "node/base/moves.h"
#include "node/protocol/stream/client.h"

enum {
    CLOSING_MS = 5000,
    HANGUP_WAIT_MS =
        10000,  // How long commands that were received may wait after the client has closed its side.
};

static const uint32_t ALLOWED_MOVES[] = {
    [CLIENT_AWAITS_PROPERTIES] = MOVE_TO(CLIENT_AWAITS_HANDSHAKE) | MOVE_TO(CLIENT_CLOSED),
    [CLIENT_AWAITS_HANDSHAKE] = MOVE_TO(CLIENT_AWAITS_LOGIN) | MOVE_TO(CLIENT_CLOSED),
    [CLIENT_AWAITS_LOGIN] = MOVE_TO(CLIENT_AWAITS_TUNE) | MOVE_TO(CLIENT_REFUSING) | MOVE_TO(CLIENT_CLOSED),
    [CLIENT_AWAITS_TUNE] = MOVE_TO(CLIENT_AWAITS_OPEN) | MOVE_TO(CLIENT_CLOSED),
    [CLIENT_AWAITS_OPEN] = MOVE_TO(CLIENT_OPEN) | MOVE_TO(CLIENT_REFUSING) | MOVE_TO(CLIENT_CLOSED),
    [CLIENT_OPEN] = MOVE_TO(CLIENT_REFUSING) | MOVE_TO(CLIENT_CLOSING) | MOVE_TO(CLIENT_CLOSED),
    [CLIENT_REFUSING] = MOVE_TO(CLIENT_CLOSED),
    [CLIENT_CLOSING] = MOVE_TO(CLIENT_CLOSED),
    [CLIENT_CLOSED] = 0,
};

static void stop_work(struct stream_client *c)
{
    if (c->request.query) {
        stream_query_cancel(c->request.query);
        c->request.query = NULL;
    }
    topology_abandon(&c->call);
    connection_cancel_admission(&c->conn);
    publishers_drop(c, 0);
    subscriptions_drop(c, 0);
    client_resume(c);
    c->update_until_ns = c->check_at_ns = UINT64_MAX;
    connection_set_heartbeats(&c->conn, 0, 0);
}

static void check_invariants(const struct stream_client *c)
{
    const bool has_work = map_count(&c->publishers) + map_count(&c->subscriptions) > 0;
    assert(c->state == CLIENT_OPEN || !has_work);
    assert(c->state != CLIENT_OPEN || c->session.is_open);
    assert(c->state <= CLIENT_OPEN || c->wait == CLIENT_WAITS_NOT);
    assert(has_work || c->unconfirmed == 0);
    assert(has_work || list_is_empty(&c->deliverable));
}

void client_enter(struct stream_client *c, enum client_state state)
{
    assert(move_is_allowed(ALLOWED_MOVES, c->state, state));
    c->state = state;
    if (state > CLIENT_OPEN) {
        stop_work(c);
    }
    if (state < CLIENT_OPEN) {
        connection_set_timeout(&c->conn, CLIENT_HANDSHAKE_STEP_MS);
    } else if (state == CLIENT_OPEN) {
        connection_clear_timeout(&c->conn);
    } else if (state == CLIENT_REFUSING) {
        connection_refuse(&c->conn);
    } else if (state == CLIENT_CLOSING) {
        connection_set_timeout(&c->conn, CLOSING_MS);
    } else {
        connection_close(&c->conn);
    }
    check_invariants(c);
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
}

void client_fail(struct stream_client *c, enum stream_code code, const char *reason)
{
    client_count_code(c, code, 1);
    if (c->state < CLIENT_OPEN) {
        client_disconnect(c, reason);
    } else if (c->state == CLIENT_OPEN) {
        log_warning("connection %s: closing: %s", c->session.name, reason);
        client_enter(c, CLIENT_CLOSING);
        struct buf *out = &c->conn.out;
        const size_t at = stream_frame_begin_request(out, STREAM_KEY_CLOSE, ++c->last_correlation);
        buf_u16be(out, (uint16_t)code);
        stream_frame_put_string(out, span_of(reason, strnlen(reason, INT16_MAX)));
        client_send(c, at);
    }
}

void client_refuse(struct stream_client *c, enum stream_code code)
{
    if (c->state <= CLIENT_OPEN) {  // New credentials may have closed the connection already.
        c->refusal = code;
        client_enter(c, CLIENT_REFUSING);
    }
}

// An alarm can last for long, and a consumer that is gone must not stay active meanwhile.
uint32_t client_hangup_wait_ms(const struct connection *conn)
{
    const struct stream_client *c = client_of(conn);
    if (conn->pauses & PAUSE_RATE) {
        return CONNECTION_STALL_MS;
    }
    const bool can_finish = c->state == CLIENT_OPEN && !(conn->pauses & (PAUSE_ALARM | PAUSE_QUOTA));
    return can_finish ? HANGUP_WAIT_MS : 0;
}

void client_close_for(struct connection *conn, enum connection_cause cause)
{
    struct stream_client *c = client_of(conn);
    const char *problem = NULL;
    if (cause == CAUSE_REFUSED) {
        client_respond(c, c->refusal);
    } else if (cause == CAUSE_TIMEOUT) {
        problem = c->state < CLIENT_OPEN ? "the handshake timed out" : NULL;
    } else if (cause != CAUSE_HANGUP) {
        problem = connection_cause_text(cause);
    } else if (c->state == CLIENT_OPEN) {
        log_info("connection %s: the client left without a Close command", c->session.name);
    }
    client_disconnect(c, problem);
}

// ---- time ----

void client_put_heartbeat(struct connection *conn)
{
    const struct stream_client *c = client_of(conn);
    if (c->state == CLIENT_AWAITS_OPEN || c->state == CLIENT_OPEN) {
        stream_frame_end(&conn->out, stream_frame_begin(&conn->out, STREAM_KEY_HEARTBEAT, 1), 0);
    }
}

uint64_t client_deadline(const struct connection *conn)
{
    const struct stream_client *c = client_of(conn);
    return min_u64(min_u64(c->wait_until_ns, c->start_at_ns), min_u64(c->update_until_ns, c->check_at_ns));
}

void client_tick(struct connection *conn, uint64_t now_ns)
{
    struct stream_client *c = client_of(conn);
    check_invariants(c);
    if (now_ns >= c->update_until_ns) {
        client_disconnect(c, "a consumer update was not answered in time");
    }
    if (now_ns >= c->wait_until_ns) {
        client_resume(c);
    }
    if (now_ns >= c->start_at_ns) {
        subscriptions_start_due(c, now_ns);
    }
    if (now_ns >= c->check_at_ns) {
        client_check_streams(c, now_ns);
    }
}
