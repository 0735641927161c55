// SPDX-License-Identifier: Apache-2.0
// A client's connection: opens without blocking, hears heartbeats,
// and comes back after whatever ends it. Every end is one line of the log with its reason; which reasons are
// allowed is for the reader of the log to say.
#include "tests/ledger/ledger.h"
#include <stdio.h>
#include <sys/socket.h>

static const uint64_t MS = 1000000;
enum {
    CONNECT_MS = 2000,    // A host that does not answer.
    HANDSHAKE_MS = 8000,  // A broker that accepts and says nothing.
    HEARTBEAT_S = 4,      // Negotiated; nothing heard for twice as long ends the connection.
    RETRY_MS = 100,
};

static void state_set(struct client *c, enum state state)
{
    c->state = state;
    c->since_ns = now_ns();
}

// The connection is no more; what was on its way is lost.
static void reset(struct client *c, bool is_reset)
{
    if (c->socket.fd >= 0 && is_reset) {
        setsockopt(c->socket.fd, SOL_SOCKET, SO_LINGER, &(struct linger){.l_onoff = 1}, sizeof(struct linger));
    }
    load_socket_close(&c->socket);
    c->content = 0;
    c->unacked_count = 0;
    c->asked_count = 0;
    c->is_blocked = false;
    state_set(c, c->is_wanted ? STATE_WAITING : STATE_OFF);
}

void client_on_failure(struct load_socket *s, const char *reason)
{
    struct client *c = container_of(s, struct client, socket);
    char why[300];
    snprintf(why, sizeof(why), "%s", reason);
    for (char *p = why; *p != '\0'; p++) {
        *p = *p == '"' || *p == '\\' || (unsigned char)*p < ' ' ? '\'' : *p;
    }
    if (c->state != STATE_CLOSING) {
        say("down", "\"client\":\"%s\",\"why\":\"%s\"", c->name, why);
    }
    reset(c, false);
}

void client_drop(struct client *c, bool is_reset)
{
    reset(c, is_reset);
}

void client_close(struct client *c)
{
    if (c->state != STATE_READY) {
        reset(c, false);
        return;
    }
    amqp_client_close(&c->amqp);
    state_set(c, STATE_CLOSING);
}

void client_step(struct client *c, uint64_t now)
{
    const uint64_t in_state = now - c->since_ns;
    switch (c->state) {
    case STATE_OFF:
        if (c->is_wanted) {
            state_set(c, STATE_WAITING);
        }
        break;
    case STATE_WAITING:
        if (!c->is_wanted) {
            state_set(c, STATE_OFF);
        } else if (in_state > RETRY_MS * MS) {
            state_set(c, STATE_CONNECTING);
            load_socket_begin_connect(&c->socket, ledger.nodes[c->node].host, ledger.nodes[c->node].port);
        }
        break;
    case STATE_CONNECTING:
        if (in_state > CONNECT_MS * MS) {
            load_socket_fail(&c->socket, "cannot connect: no answer");
        }
        break;
    case STATE_READY:
        if (now > c->socket.read_ns + 2 * HEARTBEAT_S * 1000 * MS) {
            load_socket_fail(&c->socket, "silence for two heartbeats");
            break;
        }
        if (now - c->said_ns > HEARTBEAT_S * 1000 / 2 * MS && load_socket_unsent(&c->socket) == 0) {
            amqp_frame_heartbeat(&c->socket.out);
        }
        role_step(c, now);
        break;
    case STATE_CLOSING:
        if (in_state > CONNECT_MS * MS) {
            reset(c, false);
        }
        break;
    default:
        if (in_state > HANDSHAKE_MS * MS) {
            load_socket_fail(&c->socket, "no handshake within %d ms", HANDSHAKE_MS);
        }
        break;
    }
}

static void on_method(struct amqp_client *a, const struct amqp_method *m)
{
    struct client *c = container_of(a, struct client, amqp);
    switch (m->id) {
    case AMQP_CHANNEL_OPEN_OK_ID:
        state_set(c, STATE_READY);
        role_begin(c);
        break;
    case AMQP_CONNECTION_CLOSE_OK_ID:
        reset(c, false);
        break;
    case AMQP_CONNECTION_BLOCKED_ID:
        c->is_blocked = true;
        say("blocked", "\"client\":\"%s\",\"why\":\"%.*s\"", c->name, (int)m->connection_blocked.reason.len,
            (const char *)m->connection_blocked.reason.ptr);
        break;
    case AMQP_CONNECTION_UNBLOCKED_ID:
        c->is_blocked = false;
        break;
    case AMQP_BASIC_DELIVER_ID:
        c->content = m->id;
        c->tag = m->basic_deliver.delivery_tag;
        c->is_redelivered = m->basic_deliver.redelivered;
        c->content_queue = c->queue;
        break;
    case AMQP_BASIC_RETURN_ID:
        c->content = m->id;
        c->return_code = m->basic_return.reply_code;
        break;
    default:
        role_method(c, m);
        break;
    }
}

static void on_body(struct amqp_client *a, const struct amqp_client_piece *piece)
{
    struct client *c = container_of(a, struct client, amqp);
    if (c->content == 0 || piece->body_size > BODY_BYTES_MAX) {
        load_socket_fail(&c->socket, "a message that nothing asked for");
        return;
    }
    c->body.len = piece->at;
    buf_span_bytes(&c->body, piece->bytes);
    if (piece->is_last) {
        role_content(c);
        c->content = 0;
    }
}

void client_connected(struct client *c)
{
    static const struct amqp_client_handlers handlers = {on_method, role_confirm, on_body};
    static const struct amqp_client_login login = {.product = "warren-ledger",
                                                   .user = "guest",
                                                   .password = "guest",
                                                   .vhost = "/",
                                                   .heartbeat_s = HEARTBEAT_S,
                                                   .wants_blocked = true};
    if (load_socket_finish_connect(&c->socket)) {
        amqp_client_start(&c->amqp, &c->socket, &login, &handlers);
        state_set(c, STATE_HANDSHAKE);
    }
}

void client_write(struct client *c)
{
    if (load_socket_unsent(&c->socket) > 0) {
        c->said_ns = now_ns();
        load_socket_write(&c->socket);
    }
}
