// SPDX-License-Identifier: Apache-2.0
// The bytes of a connection: splitting input into frames, output, timers and closing.
#include "node/base/log.h"
#include "node/base/mem.h"
#include "node/protocol/amqp10/client.h"

enum {
    HANDSHAKE_FRAME_MAX = 16 << 10,  // Before the login. It leaves room for a token.
    CLOSE_WAIT_MS = 1000,
    STEPS_MAX = 1 << 16,  // Other connections run after this many.
    BUFFER_KEPT_BYTES = 16 << 10,
};

static void charge(struct amqp10_client *c)
{
    budget_set(c->service->shared->budget, BUDGET_INPUT, &c->in_charged, c->in.cap + c->properties.cap);
    budget_set(c->service->shared->budget, BUDGET_OUTPUT, &c->out_charged, c->out.cap);
}

void amqp10_go_on(struct amqp10_client *c)
{
    if (list_is_empty(&c->due_link)) {
        list_add_tail(&c->service->due_clients, &c->due_link);
    }
}

void amqp10_output_added(struct amqp10_client *c)
{
    charge(c);
    client_socket_want_flush(c->socket);
}

void amqp10_send(struct amqp10_client *c, struct amqp10_writer *w)
{
    amqp10_frame_end(w, span_of(NULL, 0));
    if (c->state >= AMQP10_CLOSING) {  // Nothing may follow `close`.
        c->out.len = w->frame_at;
    }
    amqp10_output_added(c);
}

void amqp10_answered(struct topology_call *call, const struct broker_result *r)
{
    struct amqp10_client *c = container_of(call, struct amqp10_client, call);
    c->answers++;
    c->answer = *r;
    c->answer.code = r->rc == RC_OK ? 0 : r->code;
    amqp10_go_on(c);
}

// ---- closing ----

static void release(struct amqp10_client *c)
{
    topology_abandon(&c->call);
    struct amqp10_session *s;
    for (uint32_t pos = 0; (s = map_next(&c->sessions, &pos, NULL, NULL));) {
        amqp10_session_stop(s);
    }
    if (c->state == AMQP10_RUNNING) {
        topology_release(NULL, &c->session, NULL);
    }
}

static void free_sessions(struct amqp10_client *c)
{
    struct amqp10_session *s;
    for (uint32_t pos = 0; (s = map_next(&c->sessions, &pos, NULL, NULL));) {
        amqp10_session_free(s);
    }
}

void amqp10_close_socket(struct amqp10_client *c, bool is_abrupt)
{
    release(c);
    c->state = AMQP10_CLOSED;
    client_socket_close(c->socket, is_abrupt);
}

void amqp10_close(struct amqp10_client *c, const char *condition, const char *text)
{
    if (c->state >= AMQP10_CLOSING) {
        return;
    }
    if (condition) {
        log_warning("connection %s: closing with %s: %s", c->session.name, condition, text);
    }
    if (c->state < AMQP10_AWAITS_OPEN) {
        amqp10_close_socket(c, false);
        return;
    }
    if (c->state == AMQP10_AWAITS_OPEN) {
        amqp10_send_open(c);
    }
    release(c);
    struct amqp10_writer w = amqp10_frame_begin(&c->out, 0, AMQP10_CLOSE);
    amqp10_add_error(&w, condition, text);
    amqp10_send(c, &w);
    c->state = AMQP10_CLOSING;
    c->deadline_at = amqp10_now(c) + CLOSE_WAIT_MS * AMQP10_NS_PER_MS;
    amqp10_go_on(c);
}

// ---- input ----

static bool finish_sessions(struct amqp10_client *c)
{
    bool is_done = true;
    struct amqp10_session *s;
    for (uint32_t pos = 0; (s = map_next(&c->sessions, &pos, NULL, NULL));) {
        is_done &= amqp10_session_finish(s);
    }
    return is_done;
}

static bool handle_frame(struct amqp10_client *c, const struct amqp10_frame *f)
{
    if (f->is_sasl != (c->state == AMQP10_AWAITS_LOGIN)) {
        amqp10_close(c, AMQP10_FRAMING_ERROR, "the frame has the wrong type");
    } else if (f->body.code == AMQP10_NOTHING) {
        return true;
    } else if (c->state < AMQP10_RUNNING) {
        return amqp10_on_handshake_frame(c, f);
    } else if (f->body.code == AMQP10_CLOSE) {
        if (!finish_sessions(c)) {
            return false;
        }
        amqp10_close(c, NULL, NULL);
        amqp10_close_socket(c, false);
        free_sessions(c);
        session_end(&c->session);
    } else if (c->state == AMQP10_RUNNING) {
        return amqp10_on_session_frame(c, f);
    }
    return true;
}

// Returns the number of bytes that it has used. With 0, `*is_held` tells whether more input would not help.
static size_t handle_next(struct amqp10_client *c, struct span input, bool *is_held)
{
    if (c->state == AMQP10_AWAITS_SASL_HEADER || c->state == AMQP10_AWAITS_HEADER) {
        if (input.len < AMQP10_HEADER_BYTES) {
            return 0;
        }
        amqp10_on_header(c, span_of(input.ptr, AMQP10_HEADER_BYTES));
        return AMQP10_HEADER_BYTES;
    }
    struct amqp10_frame f;
    const uint32_t configured = c->service->node->initial_frame_max;
    const uint32_t login_max = configured > HANDSHAKE_FRAME_MAX ? configured : HANDSHAKE_FRAME_MAX;
    const uint32_t size_max = c->state == AMQP10_AWAITS_LOGIN ? login_max : AMQP10_FRAME_MAX;
    const enum rc rc = amqp10_frame_read(input, size_max, &f);
    if (rc == RC_INVALID) {
        amqp10_close(c, AMQP10_FRAMING_ERROR, "the frame has a wrong size, data offset or type");
        return input.len;
    }
    if (rc != RC_OK) {
        amqp10_close(c, AMQP10_DECODE_ERROR, "the frame does not decode, or a field has the wrong type");
        return input.len;
    }
    *is_held = f.size > 0 && !handle_frame(c, &f);
    if (f.size == 0 || *is_held) {
        return 0;
    }
    c->answers = 0;
    return f.size;
}

static bool is_output_stuck(const struct amqp10_client *c)
{
    const bool is_spent = budget_is_spent(c->service->shared->budget, BUDGET_OUTPUT);
    return amqp10_output_waiting(c) > (is_spent ? BUDGET_WINDOW_MIN : 2 * AMQP10_OUTPUT_MAX);
}

// Returns what is left of `input`.
static struct span handle_input(struct amqp10_client *c, struct span input)
{
    bool is_held = false;
    c->steps = 0;
    for (size_t used = 1; used > 0;) {
        if (c->has_new_token && c->answers == 0 && !c->awaits_access) {
            amqp10_conclude_renewal(c);
        }
        is_held = c->state == AMQP10_CLOSED || c->awaits_access || c->state == AMQP10_LOGGING_IN ||
                  c->is_renewing || topology_is_waiting(&c->call) || is_output_stuck(c) ||
                  c->steps > STEPS_MAX;
        used = is_held || input.len == 0 ? 0 : handle_next(c, input, &is_held);
        input = used > 0 ? span_of(input.ptr + used, input.len - used) : input;
    }
    if (c->steps > STEPS_MAX) {
        amqp10_go_on(c);
    }
    if (c->is_reading == is_held) {
        c->is_reading = !is_held;
        c->received_at = amqp10_now(c);
        client_socket_set_reading(c->socket, c->is_reading);
        client_socket_want_flush(c->socket);
    }
    return input;
}

void amqp10_run(struct amqp10_client *c)
{
    const size_t used = c->in.len - handle_input(c, buf_span(&c->in)).len;
    if (used > 0) {
        buf_consume(&c->in, used);
    }
    buf_shrink(&c->in, BUFFER_KEPT_BYTES);
    charge(c);
}

static void input(void *connection, struct span bytes)
{
    struct amqp10_client *c = connection;
    c->received_at = amqp10_now(c);
    c->received_count++;
    session_count_bytes(&c->session, HISTORY_RECEIVED, bytes.len);
    if (c->in.len == 0) {
        buf_span_bytes(&c->in, handle_input(c, bytes));
        charge(c);
    } else {
        buf_span_bytes(&c->in, bytes);
        amqp10_run(c);
    }
}

// ---- output ----

static int output(void *connection, struct output_part *parts, int max)
{
    (void)max;
    const struct amqp10_client *c = connection;
    if (amqp10_output_waiting(c) == 0) {
        return 0;
    }
    parts[0] = (struct output_part){.ptr = c->out.ptr + c->out_pos, .len = amqp10_output_waiting(c)};
    return 1;
}

static void output_taken(void *connection, size_t bytes)
{
    struct amqp10_client *c = connection;
    c->sent_at = amqp10_now(c);
    c->sent_count++;
    session_count_bytes(&c->session, HISTORY_SENT, bytes);
    c->out_pos += bytes;
    if (c->out_pos >= amqp10_output_waiting(c)) {
        buf_consume(&c->out, c->out_pos);
        c->out_pos = 0;
        buf_shrink(&c->out, BUFFER_KEPT_BYTES);
        charge(c);
    }
    amqp10_wake_stalled(c);
    if (!c->is_reading) {
        amqp10_go_on(c);
    }
}

static bool has_output(const void *connection)
{
    return amqp10_output_waiting(connection) > 0;
}

// ---- timers ----

static uint64_t heartbeat_at(const struct amqp10_client *c)
{
    const bool is_needed = c->state == AMQP10_RUNNING && c->idle_ms > 0 && !has_output(c);
    return is_needed ? c->sent_at + c->idle_ms / 2 * AMQP10_NS_PER_MS : UINT64_MAX;
}

static uint64_t silent_at(const struct amqp10_client *c)
{
    const uint64_t ms = c->service->node->heartbeat_s * UINT64_C(1000);
    const bool is_expected = c->state == AMQP10_RUNNING && ms > 0 && c->is_reading;
    return is_expected ? c->received_at + ms * AMQP10_NS_PER_MS : UINT64_MAX;
}

static uint64_t deadline(const void *connection)
{
    const struct amqp10_client *c = connection;
    const uint64_t times[] = {c->deadline_at, c->drain_at, heartbeat_at(c), silent_at(c), amqp10_check_at(c)};
    uint64_t at = UINT64_MAX;
    for (size_t i = 0; c->state != AMQP10_CLOSED && i < sizeof(times) / sizeof(times[0]); i++) {
        at = times[i] < at ? times[i] : at;
    }
    return at;
}

static void tick(void *connection)
{
    struct amqp10_client *c = connection;
    const uint64_t now = amqp10_now(c);
    if (c->state == AMQP10_CLOSED) {
        return;
    }
    if (now >= c->deadline_at && c->state == AMQP10_CLOSING) {
        amqp10_close_socket(c, false);
    } else if (now >= c->deadline_at && c->is_refused) {
        amqp10_refuse_login(c);
    } else if (now >= c->deadline_at) {
        amqp10_close(c, AMQP10_OVER_LIMIT, "the handshake took longer than handshake_timeout");
    } else if (now >= silent_at(c)) {
        amqp10_close(c, AMQP10_OVER_LIMIT, "no frame has come from the client within the idle timeout");
    } else if (now >= heartbeat_at(c)) {
        amqp10_put_empty_frame(&c->out);
        amqp10_output_added(c);
    }
    if (now >= c->drain_at) {
        amqp10_credit_tick(c);
    }
    if (c->state != AMQP10_CLOSED && now >= amqp10_check_at(c)) {
        amqp10_check(c);
    }
}

// ---- its life ----

static void *create(void *service, struct client_socket *socket, const struct client_peer *peer)
{
    struct amqp10_client *c = mem_zalloc(sizeof(*c));
    c->service = service;
    c->socket = socket;
    c->is_reading = true;
    c->frame_max = AMQP10_FRAME_MAX;
    c->sent_at = c->received_at = amqp10_now(c);
    c->deadline_at = c->sent_at + c->service->node->handshake_timeout_ms * AMQP10_NS_PER_MS;
    c->drain_at = UINT64_MAX;
    list_init(&c->due_link);
    list_init(&c->waiting_link);
    list_init(&c->partials);
    list_init(&c->stalled);
    list_init(&c->draining);
    map_init_u64(&c->consumers);
    map_init_u64(&c->sessions);
    session_init(&c->session, c->service->sessions, &amqp10_session_protocols[peer->is_websocket], peer);
    c->session.handshake_ms = c->service->node->handshake_timeout_ms;
    return c;
}

static void destroy(void *connection)
{
    struct amqp10_client *c = connection;
    c->socket = NULL;
    release(c);
    free_sessions(c);
    session_deinit(&c->session);
    list_remove(&c->due_link);
    list_remove(&c->waiting_link);
    map_deinit(&c->consumers);
    buf_deinit(&c->in);
    buf_deinit(&c->out);
    buf_deinit(&c->container);
    buf_deinit(&c->properties);
    buf_deinit(&c->dynamic_name);
    map_deinit(&c->sessions);
    budget_release(c->service->shared->budget, BUDGET_INPUT, c->in_charged);
    budget_release(c->service->shared->budget, BUDGET_OUTPUT, c->out_charged);
    free(c);
}

static bool recognizes(struct span first_bytes)
{
    return first_bytes.len >= AMQP10_HEADER_BYTES &&
           memcmp(first_bytes.ptr, AMQP10_SASL_HEADER, AMQP10_HEADER_BYTES) == 0;
}

const struct protocol amqp10_protocol = {.name = "AMQP 1.0",
                                         .create = create,
                                         .destroy = destroy,
                                         .input = input,
                                         .output = output,
                                         .output_taken = output_taken,
                                         .has_output = has_output,
                                         .deadline = deadline,
                                         .tick = tick,
                                         .guest_of = "AMQP",
                                         .recognizes = recognizes};
