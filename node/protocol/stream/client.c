// SPDX-License-Identifier: Apache-2.0
// From bytes to commands. Whole frames are handled where the socket's read left them; only a frame that is
// incomplete, or has to wait, is copied.
#include "node/protocol/stream/client.h"
#include "node/base/log.h"
#include "proto/amqp09/table.h"
#include <stdlib.h>

enum {
    // A connection that waits is read until this much input waits with it.
    INPUT_WAITING_BYTES = 64 << 10,
    // Commands wait while this much of their answers is unsent.
    OUTPUT_FRAME_BYTES_MAX = 4 << 20,
};
#define OUTPUT_STUCK_NS (60 * NS_PER_S)

uint64_t client_now(const struct stream_client *c)
{
    return clock_mono_ns(c->server->config.clock);
}

struct budget *client_budget(const struct stream_client *c)
{
    return session_service_config(c->server->config.sessions)->budget;
}

// ---- answers ----

void client_send(struct stream_client *c, size_t at)
{
    stream_frame_end(&c->output.frames, at, 0);
    client_socket_want_flush(c->socket);
}

void client_count_code(struct stream_client *c, enum stream_code code, uint32_t times)
{
    if (code <= STREAM_CODE_NO_PUBLISHER) {
        c->server->code_counts[code] += times;
    }
}

size_t client_begin_response(struct stream_client *c, enum stream_code code)
{
    client_count_code(c, code, 1);
    return stream_frame_begin_response(&c->output.frames, c->request.key, c->request.correlation, code);
}

void client_respond(struct stream_client *c, enum stream_code code)
{
    client_send(c, client_begin_response(c, code));
}

// ---- commands ----

static void handle_close(struct stream_client *c, const struct stream_command *command)
{
    (void)command;
    client_respond(c, STREAM_CODE_OK);
    client_disconnect(c, NULL);
}

// Each command has one state in which it is allowed; is_allowed() has the exceptions.
static const struct {
    client_command_fn *handle;
    enum client_state state;
} COMMANDS[STREAM_KEYS] = {
    [STREAM_KEY_PEER_PROPERTIES] = {handle_peer_properties, CLIENT_AWAITS_PROPERTIES},
    [STREAM_KEY_SASL_HANDSHAKE] = {handle_sasl_handshake, CLIENT_AWAITS_HANDSHAKE},
    [STREAM_KEY_SASL_AUTHENTICATE] = {handle_sasl_authenticate, CLIENT_AWAITS_LOGIN},
    [STREAM_KEY_TUNE] = {handle_tune, CLIENT_AWAITS_TUNE},
    [STREAM_KEY_OPEN] = {handle_open, CLIENT_AWAITS_OPEN},
    [STREAM_KEY_CLOSE] = {handle_close, CLIENT_OPEN},
    [STREAM_KEY_COMMAND_VERSIONS] = {handle_command_versions, CLIENT_OPEN},
    [STREAM_KEY_DECLARE_PUBLISHER] = {handle_declare_publisher, CLIENT_OPEN},
    [STREAM_KEY_DELETE_PUBLISHER] = {handle_delete_publisher, CLIENT_OPEN},
    [STREAM_KEY_PUBLISH] = {handle_publish, CLIENT_OPEN},
    [STREAM_KEY_SUBSCRIBE] = {handle_subscribe, CLIENT_OPEN},
    [STREAM_KEY_UNSUBSCRIBE] = {handle_unsubscribe, CLIENT_OPEN},
    [STREAM_KEY_CREDIT] = {handle_credit, CLIENT_OPEN},
    [STREAM_KEY_CONSUMER_UPDATE] = {handle_consumer_update, CLIENT_OPEN},
    [STREAM_KEY_STORE_OFFSET] = {handle_store_offset, CLIENT_OPEN},
    [STREAM_KEY_QUERY_OFFSET] = {handle_query, CLIENT_OPEN},
    [STREAM_KEY_QUERY_SEQUENCE] = {handle_query, CLIENT_OPEN},
    [STREAM_KEY_RESOLVE_OFFSET] = {handle_query, CLIENT_OPEN},
    [STREAM_KEY_STREAM_STATS] = {handle_query, CLIENT_OPEN},
    [STREAM_KEY_METADATA] = {handle_metadata, CLIENT_OPEN},
    [STREAM_KEY_ROUTE] = {handle_route, CLIENT_OPEN},
    [STREAM_KEY_PARTITIONS] = {handle_partitions, CLIENT_OPEN},
    [STREAM_KEY_CREATE] = {handle_create, CLIENT_OPEN},
    [STREAM_KEY_DELETE] = {handle_delete, CLIENT_OPEN},
    [STREAM_KEY_CREATE_SUPER_STREAM] = {handle_create_super_stream, CLIENT_OPEN},
    [STREAM_KEY_DELETE_SUPER_STREAM] = {handle_delete_super_stream, CLIENT_OPEN},
};

static bool is_allowed(const struct stream_client *c, const struct stream_command *command)
{
    if (command->key == STREAM_KEY_CLOSE && command->is_response) {
        return false;
    }
    const bool is_new_login = command->key == STREAM_KEY_SASL_AUTHENTICATE && c->state == CLIENT_OPEN;
    return COMMANDS[command->key].state == c->state || is_new_login;
}

static void dispatch(struct stream_client *c, struct span frame)
{
    struct stream_command command;
    const bool is_decoded = stream_command_decode(frame, &command) == RC_OK;
    if (c->state == CLIENT_CLOSING) {
        if (is_decoded && command.key == STREAM_KEY_CLOSE) {
            client_disconnect(c, NULL);
        }
    } else if (is_decoded && command.key == STREAM_KEY_HEARTBEAT) {
        return;
    } else if (!is_decoded || !is_allowed(c, &command)) {
        log_warning("connection %s: the frame with key %u, version %u and %zu bytes is %s", c->session.name,
                    (unsigned)command.key, command.version, frame.len,
                    is_decoded ? "not expected now" : "unknown or malformed");
        client_fail(c, STREAM_CODE_UNKNOWN_FRAME, "unknown frame");
    } else if (stream_output_frame_bytes(&c->output) >= OUTPUT_FRAME_BYTES_MAX) {
        c->wait = CLIENT_WAITS_FOR_OUTPUT;
        c->wait_until_ns = client_now(c) + OUTPUT_STUCK_NS;
    } else {
        c->request.key = command.key;
        c->request.correlation = command.correlation;
        c->request.asked_checks = 0;
        COMMANDS[command.key].handle(c, &command);
    }
}

static bool takes_frames(const struct stream_client *c)
{
    return c->wait == CLIENT_WAITS_NOT && c->state != CLIENT_REFUSING && c->state != CLIENT_CLOSED;
}

static uint32_t size_max(const struct stream_client *c)
{
    return c->state < CLIENT_OPEN ? c->server->config.initial_frame_max : c->frame_max;
}

// Handles the whole frames at the front of `bytes`, and returns how many bytes it is done with.
static size_t handle_frames(struct stream_client *c, struct span bytes)
{
    struct reader r = reader_of(bytes);
    size_t done = 0;
    while (takes_frames(c)) {
        const size_t skipped = c->skip_bytes < reader_left(&r) ? c->skip_bytes : reader_left(&r);
        reader_take(&r, skipped);
        c->skip_bytes -= skipped;
        done = r.pos;
        uint32_t size;
        const enum rc rc = stream_frame_peek(span_of(r.ptr + r.pos, reader_left(&r)), size_max(c), &size);
        if (rc == RC_MORE) {
            break;
        }
        if (rc == RC_TOO_LARGE) {
            c->skip_bytes = (size_t)size + STREAM_FRAME_SIZE_BYTES;
            client_fail(c, STREAM_CODE_FRAME_TOO_LARGE, "frame too large");
            continue;
        }
        dispatch(c, reader_str32be(&r));
        if (c->wait <= CLIENT_WAITS_FOR_ANSWER) {
            done = r.pos;
            c->received_frames++;
            c->request.has_barrier = false;
            c->request.leader_until_ns = c->request.access_until_ns = 0;
        }
    }
    return c->state == CLIENT_REFUSING || c->state == CLIENT_CLOSED ? bytes.len : done;
}

static void handle_buffered(struct stream_client *c)
{
    const size_t done = handle_frames(c, buf_span(&c->input));
    if (done > 0) {
        buf_consume(&c->input, done);
    }
}

// How many bytes complete the size field or the frame at the front of the input buffer.
static size_t missing_bytes(const struct stream_client *c)
{
    struct reader r = reader_of(buf_span(&c->input));
    const size_t whole = STREAM_FRAME_SIZE_BYTES + (size_t)reader_u32be(&r);
    return whole > c->input.len ? whole - c->input.len : 0;
}

static void update_reading(struct stream_client *c)
{
    struct budget *budget = client_budget(c);
    budget_trim(budget, BUDGET_INPUT, &c->input);
    budget_set(budget, BUDGET_INPUT, &c->input_charged, c->input.cap);
    const bool is_reading = c->wait == CLIENT_WAITS_NOT ||
                            c->input.len < budget_window(budget, BUDGET_INPUT, INPUT_WAITING_BYTES);
    if (is_reading != c->is_reading) {
        c->is_reading = is_reading;
        c->received_ns = client_now(c);
        client_socket_set_reading(c->socket, is_reading);
    }
}

static void on_input(void *connection, struct span bytes)
{
    struct stream_client *c = connection;
    c->received_ns = client_now(c);
    session_count_bytes(&c->session, HISTORY_RECEIVED, bytes.len);
    struct reader r = reader_of(bytes);
    while (c->input.len > 0 && reader_left(&r) > 0 && takes_frames(c)) {
        const size_t missing = missing_bytes(c);
        buf_span_bytes(&c->input, reader_span(&r, missing < reader_left(&r) ? missing : reader_left(&r)));
        handle_buffered(c);
    }
    if (c->input.len == 0) {
        reader_take(&r, handle_frames(c, span_of(r.ptr + r.pos, reader_left(&r))));
    }
    if (c->state != CLIENT_REFUSING && c->state != CLIENT_CLOSED) {
        buf_span_bytes(&c->input, reader_span(&r, reader_left(&r)));
    }
    if (c->unconfirmed == 0) {
        buf_shrink(&c->input, CLIENT_INPUT_KEEP_BYTES);
    }
    update_reading(c);
    subscriptions_deliver(c);
    // The Credit behind a StoreOffset would otherwise come late from some client libraries.
    if (c->state == CLIENT_OPEN && c->request.key == STREAM_KEY_STORE_OFFSET) {
        client_socket_acknowledge(c->socket);
    }
}

// ---- waiting ----

static void client_free(struct stream_client *c);

void client_mark_due(struct stream_client *c)
{
    if (list_is_empty(&c->due_link)) {
        list_add_tail(&c->server->due, &c->due_link);
    }
}

void client_resume(struct stream_client *c)
{
    c->wait = CLIENT_WAITS_NOT;
    c->wait_until_ns = UINT64_MAX;
    client_mark_due(c);
}

bool client_take_back(struct stream_client *c)
{
    assert(c->is_lent);
    c->is_lent = false;
    if (!c->socket) {
        client_free(c);
        return false;
    }
    client_resume(c);
    return c->state == CLIENT_OPEN;
}

void client_run(struct stream_client *c)
{
    handle_buffered(c);
    if (c->unconfirmed == 0) {
        buf_shrink(&c->input, CLIENT_INPUT_KEEP_BYTES);
    }
    if (c->has_input_ended && c->wait == CLIENT_WAITS_NOT) {
        client_disconnect(c, NULL);
    }
    update_reading(c);
    subscriptions_deliver(c);
    client_socket_want_flush(c->socket);
}

// ---- as a session ----

static struct stream_client *client_of(const struct session *session)
{
    return container_of(session, struct stream_client, session);
}

static const char *state_name(const struct stream_client *c)
{
    if (c->state != CLIENT_OPEN) {
        return c->state > CLIENT_OPEN ? "closing" : c->state == CLIENT_AWAITS_OPEN ? "opening" : "starting";
    }
    return c->wait == CLIENT_WAITS_FOR_ALARM      ? "blocked"
           : c->wait == CLIENT_WAITS_FOR_CAPACITY ? "flow"
                                                  : "running";
}

static void on_describe(const struct session *session, struct session_details *out)
{
    const struct stream_client *c = client_of(session);
    *out = (struct session_details){
        .state = state_name(c),
        .frame_max = c->frame_max,
        .heartbeat_s = c->heartbeat_s,
        .recv_oct = c->session.bytes.totals[HISTORY_RECEIVED],
        .recv_cnt = c->received_frames,
        .send_oct = c->session.bytes.totals[HISTORY_SENT],
        .send_cnt = c->writes,
        .send_pend = stream_output_bytes(&c->output),
        .client_properties = buf_span(&c->properties),
    };
    table_find_string(out->client_properties, "connection_name", &out->client_name);
}

// Like RabbitMQ, we send no Close command here. Some client libraries cannot decode one.
static void on_forced_close(struct session *session, const char *reason)
{
    client_disconnect(client_of(session), reason);
}

static void on_access_changed(struct session *session)
{
    publishers_check_access(client_of(session));
    subscriptions_check_access(client_of(session));
}

static void on_alarms_changed(struct session *session, uint32_t alarms)
{
    struct stream_client *c = client_of(session);
    if (alarms == 0 && c->wait == CLIENT_WAITS_FOR_ALARM) {
        client_resume(c);
    }
}

struct lag_visit {
    consumer_lag_fn *each;
    void *ctx;
};

static void tell_lag(void *ctx, const struct stream_subscription_row *row)
{
    const struct lag_visit *visit = ctx;
    visit->each(visit->ctx, row->session, row->stream, row->offset_lag);
}

static void each_lag(struct session *session, consumer_lag_fn *each, void *ctx)
{
    stream_session_visit(session, &(struct stream_server_visitor){.subscription = tell_lag},
                         &(struct lag_visit){each, ctx});
}

static void cursor_open(struct channel_cursor *at, const struct session *session)
{
    map_cursor_open(&at->consumers, &container_of(session, struct stream_client, session)->subscriptions);
}

static const struct session_protocol SESSION_PROTOCOL = {
    .name = "Stream",
    .describe = on_describe,
    .close = on_forced_close,
    .login_done = client_login_done,
    .access_answered = client_access_answered,
    .access_changed = on_access_changed,
    .alarms_changed = on_alarms_changed,
    .cursor_open = cursor_open,
    .cursor_step = subscriptions_cursor_step,
    .each_lag = each_lag,
};

void stream_session_visit(struct session *session, const struct stream_server_visitor *visitor, void *ctx)
{
    struct stream_client *c =
        session->protocol == &SESSION_PROTOCOL ? container_of(session, struct stream_client, session) : NULL;
    if (!c || c->state != CLIENT_OPEN) {
        return;
    }
    if (visitor->connection) {
        visitor->connection(ctx, &c->session, map_count(&c->subscriptions));
    }
    if (visitor->publisher) {
        publishers_visit(c, visitor, ctx);
    }
    if (visitor->subscription) {
        subscriptions_visit(c, visitor, ctx);
    }
}

// ---- as the network layer's protocol ----

static void *on_create(void *service, struct client_socket *socket, const struct client_peer *peer)
{
    struct stream_server *server = service;
    struct stream_client *c = mem_alloc(sizeof(*c));
    *c = (struct stream_client){.server = server,
                                .socket = socket,
                                .is_reading = true,
                                .deliver_version = 1,
                                .wait_until_ns = UINT64_MAX,
                                .update_until_ns = UINT64_MAX};
    session_init(&c->session, server->config.sessions, &SESSION_PROTOCOL, peer);
    list_init(&c->due_link);
    list_init(&c->deliverable);
    map_init_u64(&c->publishers);
    map_init_u64(&c->subscriptions);
    stream_output_init(&c->output);
    c->received_ns = c->sent_ns = client_now(c);
    client_enter(c, CLIENT_AWAITS_PROPERTIES);
    return c;
}

static void client_free(struct stream_client *c)
{
    assert(!c->socket);
    session_deinit(&c->session);
    list_remove(&c->due_link);
    map_deinit(&c->publishers);
    map_deinit(&c->subscriptions);
    budget_release(client_budget(c), BUDGET_INPUT, c->input_charged);
    buf_deinit(&c->input);
    buf_deinit(&c->subject);
    buf_deinit(&c->properties);
    free(c);
}

static void on_destroy(void *connection)
{
    struct stream_client *c = connection;
    client_enter(c, CLIENT_CLOSED);
    stream_output_deinit(&c->output);
    list_remove(&c->due_link);
    c->socket = NULL;
    if (!c->is_lent) {
        client_free(c);
    }
}

static int on_output(void *connection, struct output_part *parts, int max)
{
    struct stream_client *c = connection;
    return stream_output_show(&c->output, parts, max);
}

static void on_output_taken(void *connection, size_t bytes)
{
    struct stream_client *c = connection;
    stream_output_taken(&c->output, bytes);
    c->sent_ns = client_now(c);
    session_count_bytes(&c->session, HISTORY_SENT, bytes);
    c->writes++;
    if (c->wait == CLIENT_WAITS_FOR_OUTPUT) {
        client_resume(c);
    }
    if (!list_is_empty(&c->deliverable) && stream_output_bytes(&c->output) < CLIENT_DELIVERY_WINDOW_BYTES) {
        client_mark_due(c);
    }
}

static bool has_output(const void *connection)
{
    const struct stream_client *c = connection;
    return stream_output_bytes(&c->output) > 0;
}

const struct protocol stream_protocol = {
    .name = "stream",
    .create = on_create,
    .destroy = on_destroy,
    .input = on_input,
    .hangup = client_hangup,
    .output = on_output,
    .output_taken = on_output_taken,
    .has_output = has_output,
    .deadline = client_deadline,
    .tick = client_tick,
};
