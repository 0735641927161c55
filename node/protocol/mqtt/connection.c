// SPDX-License-Identifier: Apache-2.0
// The bytes of a connection, the dispatch of its packets, and its end.
#include "node/base/limits.h"
#include "node/base/log.h"
#include "node/protocol/mqtt/client.h"

enum {
    REPLY_BYTES_MAX = 64 << 10,     // A client that leaves more replies unread is not read either.
    PARTIAL_BYTES_MIN = 128 << 10,  // A larger packet is charged as a message that is still arriving.
    HANGUP_GRACE_MS = 30000,        // For handling what a client sent before it closed its side.
    CONTROL_BYTES_MAX = 1 << 20,    // Of any packet but PUBLISH.
    PACKETS_PER_TURN = 2048,        // Then other connections get their turn.
    STEPS_PER_TURN = 128,
    KEPT_BYTES_FREE = 4 << 10,  // A client may keep so much however short memory is.
    CHECK_MS = 250,
    STALL_MS = 30000,  // Without progress, for a client that holds what others need.
};

void mqtt_schedule(struct mqtt_client *c)
{
    if (list_is_empty(&c->due_link)) {
        list_add_tail(&c->service->due, &c->due_link);
    }
}

void mqtt_wait(struct mqtt_client *c, mqtt_step_fn *step)
{
    assert(!c->is_waiting && !c->step);
    c->step = step;
    c->is_waiting = true;
}

void mqtt_resume(struct mqtt_client *c, enum rc rc)
{
    c->is_waiting = false;
    c->rc = rc;
    mqtt_schedule(c);
}

void mqtt_block(struct mqtt_client *c, mqtt_step_fn *step)
{
    c->step = step;
    c->step_needs = UINT64_MAX;
}

void mqtt_unblock(struct mqtt_client *c)
{
    if (c->step_needs == UINT64_MAX) {
        c->step_needs = 0;
        mqtt_schedule(c);
    }
}

bool mqtt_must_wait(struct mqtt_client *c, mqtt_step_fn *step)
{
    const bool must_wait = session_must_wait(&c->session);
    if (must_wait) {
        mqtt_block(c, step);
    }
    return must_wait;
}

void mqtt_broker_done(void *ctx, const struct broker_result *r)
{
    struct mqtt_client *c = ctx;
    if (r->rc != RC_OK && r->rc != RC_STALE) {
        log_warning("connection %s: %s", c->session.name, r->text);
    }
    c->code = r->code;
    mqtt_resume(c, r->rc);
}

void mqtt_meta_done(void *ctx, const struct meta_result *r)
{
    mqtt_resume(ctx, r->rc);
}

void mqtt_request_free(struct mqtt_client *c)
{
    struct mqtt_request *r = c->request;
    if (r) {
        budget_release(c->service->shared->budget, BUDGET_INPUT, r->bytes.len);
        explicit_bzero(r->bytes.ptr, r->bytes.len);  // It may hold a password.
        buf_deinit(&r->bytes);
        buf_deinit(&r->vhost);
        buf_deinit(&r->reasons);
        free(r);
        c->request = NULL;
    }
}

// What is above the target stays free for subscriptions.
bool mqtt_keep(struct mqtt_client *c, uint64_t bytes)
{
    struct budget *b = c->service->shared->budget;
    budget_set(b, BUDGET_ROUTES, &c->kept_charged, c->kept_charged + bytes);
    return c->kept_charged <= KEPT_BYTES_FREE ||
           b->accounts[BUDGET_ROUTES].used <= b->accounts[BUDGET_ROUTES].target;
}

// ---- output ----

void mqtt_watch(struct mqtt_client *c)
{
    if (c->check_at_ns == UINT64_MAX && !c->is_closed) {
        c->moved_at_ns = mqtt_now_ns(c->service);
        c->check_at_ns = c->moved_at_ns + (uint64_t)CHECK_MS * MQTT_NS_PER_MS;
        client_socket_want_flush(c->socket);
    }
}

static struct span unhandled_input(const struct mqtt_client *c)
{
    return c->in.len > 0 ? span_of(c->in.ptr + c->in_pos, c->in.len - c->in_pos) : span_str("");
}

static bool starts_with_large_packet(struct span input)
{
    size_t size;
    return mqtt_packet_size(input, &size) == RC_OK && size > PARTIAL_BYTES_MIN;
}

static void charge(struct mqtt_client *c)
{
    struct budget *b = c->service->shared->budget;
    const bool is_large = c->in.cap > PARTIAL_BYTES_MIN && starts_with_large_packet(unhandled_input(c));
    budget_set(b, BUDGET_INPUT, &c->in_charged, is_large ? 0 : c->in.cap);
    budget_set(b, BUDGET_PARTIAL, &c->partial_charged, is_large ? c->in.cap : 0);
    budget_set(b, BUDGET_OUTPUT, &c->out_charged, c->out.cap);
    if (is_large) {
        mqtt_watch(c);
    }
}

void mqtt_output_added(struct mqtt_client *c)
{
    c->packets_out++;
    budget_set(c->service->shared->budget, BUDGET_OUTPUT, &c->out_charged, c->out.cap);
    if (c->socket) {
        client_socket_want_flush(c->socket);
    }
    if (c->out_charged > BUDGET_WINDOW_MIN) {
        mqtt_watch(c);
    }
}

void mqtt_replied(struct mqtt_client *c, size_t before)
{
    c->reply_bytes += c->out.len - before;
    mqtt_output_added(c);
}

bool mqtt_output_is_full(const struct mqtt_client *c)
{
    return c->out.len - c->out_pos + c->unsent_bytes >=
           budget_window(c->service->shared->budget, BUDGET_OUTPUT, MQTT_OUTPUT_BYTES);
}

static int output(void *connection, struct output_part *parts, int max)
{
    (void)max;
    const struct mqtt_client *c = connection;
    if (c->out.len == 0) {
        return 0;
    }
    parts[0] = (struct output_part){.ptr = c->out.ptr + c->out_pos, .len = c->out.len - c->out_pos};
    return 1;
}

static void output_taken(void *connection, size_t bytes)
{
    struct mqtt_client *c = connection;
    session_count_bytes(&c->session, HISTORY_SENT, bytes);
    if (c->waiting_direct > 0) {
        c->waiting_direct -= c->waiting_direct * bytes / (c->out.len - c->out_pos);
    }
    c->out_pos += bytes;
    c->moved_at_ns = c->check_at_ns != UINT64_MAX ? mqtt_now_ns(c->service) : 0;
    c->reply_bytes -= bytes < c->reply_bytes ? bytes : c->reply_bytes;
    if (c->out_pos == c->out.len) {
        buf_deinit(&c->out);
        c->out = (struct buf){0};
        c->out_pos = 0;
        charge(c);
    } else if (c->out_pos >= c->out.len / 2) {
        buf_consume(&c->out, c->out_pos);
        c->out_pos = 0;
    }
    if (c->is_held || c->has_untaken || c->is_paused || c->retained_due > 0) {
        mqtt_schedule(c);
    }
}

static bool has_output(const void *connection)
{
    return ((const struct mqtt_client *)connection)->out.len > 0;
}

// ---- the end ----

void mqtt_close(struct mqtt_client *c, enum mqtt_reason reason, const char *why)
{
    if (c->is_closed) {
        return;
    }
    if (reason != MQTT_SUCCESS) {
        log_warning("connection %s: closing the MQTT connection (0x%02X): %s", c->session.name, reason, why);
        // Before 5.0, a malformed CONNECT gets no answer (MQTT 3.1.1 §3.1.4).
        const bool is_malformed = reason == MQTT_MALFORMED || reason == MQTT_PROTOCOL_ERROR;
        c->has_broken_protocol = is_malformed || reason == MQTT_BAD_TOPIC || reason == MQTT_BAD_ALIAS ||
                                 reason == MQTT_TOO_LARGE || reason == MQTT_RECEIVE_MAX_EXCEEDED;
        if (c->is_open) {
            mqtt_put_disconnect(&c->out, c->version, reason);
        } else if (c->version == MQTT_5 || reason == MQTT_BAD_VERSION || (c->version != 0 && !is_malformed)) {
            const bool is_for_connack = reason != MQTT_TAKEN_OVER && reason != MQTT_SHUTTING_DOWN &&
                                        reason != MQTT_ADMINISTRATIVE && reason != MQTT_MAX_CONNECT_TIME;
            mqtt_put_connack(&c->out, c->version, false, is_for_connack ? reason : MQTT_UNAVAILABLE,
                             span_str(""));
        }
        mqtt_output_added(c);
    }
    c->is_closed = true;
    c->deadline_ns = c->check_at_ns = UINT64_MAX;
    if (c->socket) {
        client_socket_close(c->socket, false);
    }
    mqtt_schedule(c);
}

// Lets go of the queues. What the client has not acknowledged goes back to them.
static void release(struct mqtt_client *c)
{
    if (c->is_released) {
        return;
    }
    c->is_released = true;
    uint32_t pos = 0;
    for (struct mqtt_source *source; (source = map_next(&c->sources, &pos, NULL, NULL));) {
        mqtt_source_end(source, QUEUE_END_DISCONNECTED, !c->is_stored);
    }
    list_each(item, &c->subscriptions)
    {
        mqtt_direct_remove(list_entry(item, struct mqtt_subscription, link));
    }
    if (c->publisher) {
        publisher_destroy(c->publisher);
        c->publisher = NULL;
    }
}

static void client_free(struct mqtt_client *c)
{
    list_each(item, &c->subscriptions)
    {
        mqtt_subscription_free(list_entry(item, struct mqtt_subscription, link));
    }
    mqtt_request_free(c);
    mqtt_publish_deinit(c);
    mqtt_flights_deinit(c);
    map_deinit(&c->sources);
    map_deinit(&c->own_aliases);
    session_deinit(&c->session);
    list_remove(&c->due_link);
    budget_release(c->service->shared->budget, BUDGET_ROUTES, c->kept_charged);
    buf_deinit(&c->will);
    free(c->id);
    free(c);
}

static void finish(struct mqtt_client *c)
{
    release(c);
    if (c->is_waiting || !mqtt_session_end(c) || c->ending_sources > 0) {
        return;
    }
    mqtt_unregister(c);
    if (!c->socket) {
        client_free(c);
    }
}

static void destroy(void *connection)
{
    struct mqtt_client *c = connection;
    c->socket = NULL;
    mqtt_close(c, MQTT_SUCCESS, NULL);
    release(c);
    session_end(&c->session);
    buf_deinit(&c->in);
    buf_deinit(&c->out);
    c->in = c->out = (struct buf){0};
    c->in_pos = 0;
    charge(c);
    mqtt_schedule(c);
}

// ---- input ----

static void start_request(struct mqtt_client *c, struct span bytes, mqtt_step_fn *step)
{
    struct mqtt_request *r = c->request = mem_zalloc(sizeof(*r));
    buf_span_bytes(&r->bytes, bytes);
    budget_charge(c->service->shared->budget, BUDGET_INPUT, bytes.len);
    const enum mqtt_reason reason = mqtt_packet_decode(buf_span(&r->bytes), c->version, &r->packet);
    assert(reason == MQTT_SUCCESS);
    step(c);
}

// Returns false if the packet has to wait.
static bool handle(struct mqtt_client *c, struct span bytes, struct span later_input)
{
    struct mqtt_packet p;
    const enum mqtt_reason reason = mqtt_packet_decode(bytes, c->version, &p);
    if (c->version == 0 && p.type == MQTT_CONNECT) {
        c->version = p.connect.version;
    }
    if ((p.type == MQTT_CONNECT) == c->is_open) {
        mqtt_close(c, MQTT_PROTOCOL_ERROR, "CONNECT must be the first packet, and come only once");
    } else if (reason != MQTT_SUCCESS) {
        mqtt_close(c, reason, "a packet breaks the specification");
    } else if (p.type == MQTT_PUBLISH) {
        return mqtt_handle_publish(c, &p.publish, later_input);
    } else if (p.type == MQTT_PUBREL) {
        return mqtt_handle_pubrel(c, p.id);
    } else if (p.type == MQTT_CONNECT) {
        start_request(c, bytes, mqtt_connect);
    } else if (p.type == MQTT_SUBSCRIBE || p.type == MQTT_UNSUBSCRIBE) {
        start_request(c, bytes, mqtt_handle_filters);
    } else if (p.type == MQTT_DISCONNECT) {
        mqtt_disconnect(c, &p);
    } else if (p.type == MQTT_PINGREQ) {
        const size_t before = c->out.len;
        mqtt_put_pingresp(&c->out);
        mqtt_replied(c, before);
    } else {
        mqtt_handle_ack(c, &p);
    }
    return true;
}

static void renew_deadline(struct mqtt_client *c)
{
    c->heard_at_ns = mqtt_now_ns(c->service);
    if (c->is_open && !c->is_closed && !c->has_hung_up) {
        const uint64_t silence_ns = c->keep_alive_s * UINT64_C(1500) * MQTT_NS_PER_MS;
        c->deadline_ns = silence_ns > 0 ? c->heard_at_ns + silence_ns : UINT64_MAX;
    }
}

// Returns the input that is left.
static struct span handle_packets(struct mqtt_client *c, struct span rest)
{
    const struct mqtt_settings *settings = &c->service->settings;
    const struct budget *budget = c->service->shared->budget;
    c->is_held = false;
    const uint64_t deferred_before = c->service->direct.deferred;
    const uint32_t publishes_max = mqtt_pacing_limit(c->service, c->nonce);
    for (uint32_t count = 0, publishes = 0; rest.len > 0 && !c->is_closed && !c->is_held; count++) {
        publishes += rest.ptr[0] >> 4 == MQTT_PUBLISH;
        if (count == PACKETS_PER_TURN || publishes > publishes_max ||
            c->service->direct.deferred != deferred_before) {
            c->is_held = true;
            mqtt_schedule(c);
            break;
        }
        if (c->step || c->reply_bytes > REPLY_BYTES_MAX) {
            c->is_held = true;
            break;
        }
        size_t size;
        const enum rc rc = mqtt_packet_size(rest, &size);
        if (rc == RC_MALFORMED || (!c->is_open && rest.ptr[0] != MQTT_CONNECT << 4)) {
            mqtt_close(c, MQTT_MALFORMED, "the fixed header is malformed, or the first packet is no CONNECT");
        } else if (rc == RC_OK && size > (c->is_open ? settings->packet_bytes_max
                                                     : settings->unauthenticated_packet_bytes_max)) {
            mqtt_close(c, MQTT_TOO_LARGE, "a packet is larger than the configured maximum");
        } else if (rc == RC_OK && size > CONTROL_BYTES_MAX && rest.ptr[0] >> 4 != MQTT_PUBLISH) {
            mqtt_close(c, MQTT_TOO_LARGE, "a packet other than PUBLISH is larger than 1 MiB");
        } else if (rc == RC_MORE || size > rest.len) {
            if (c->partial_charged > 0 && starts_with_large_packet(rest) &&
                budget_is_spent(budget, BUDGET_PARTIAL) &&
                budget->accounts[BUDGET_PARTIAL].used > c->partial_charged) {
                mqtt_close(c, MQTT_BUSY, "too many large packets are arriving at once");
            }
            break;
        } else {
            const struct span later = span_of(rest.ptr + size, rest.len - size);
            c->is_held = !handle(c, span_of(rest.ptr, size), later);
            c->packets_in += !c->is_held;
            rest = c->is_held ? rest : later;
        }
    }
    return rest;
}

// A held client keeps what it has handled, because it would otherwise move all its input in every turn.
static void handle_buffered(struct mqtt_client *c)
{
    const struct span rest = handle_packets(c, unhandled_input(c));
    c->in_pos = c->in.len - rest.len;
    if (rest.len == 0 || (c->in_pos > 0 && c->in.cap > (size_t)2 * LIMIT_CONNECTION_READ_BYTES)) {
        struct buf smaller = {0};
        buf_span_bytes(&smaller, rest);
        buf_deinit(&c->in);
        c->in = smaller;
        c->in_pos = 0;
    } else if (c->in_pos > 0 && !c->is_held) {
        buf_consume(&c->in, c->in_pos);
        c->in_pos = 0;
        budget_trim(c->service->shared->budget, BUDGET_INPUT, &c->in);
    }
}

static void after_input(struct mqtt_client *c)
{
    charge(c);
    if (c->is_input_ended && !c->is_held && !c->step) {
        mqtt_close(c, MQTT_SUCCESS, NULL);
    }
    if (!c->is_closed) {
        mqtt_acks_send(c);
        mqtt_flights_turn(c);
        mqtt_deliveries_turn(c);
        mqtt_session_turn(c);
        client_socket_set_reading(c->socket, !c->is_held && !c->is_input_ended);
    }
}

static void input(void *connection, struct span bytes)
{
    struct mqtt_client *c = connection;
    if (c->is_closed) {
        return;
    }
    session_count_bytes(&c->session, HISTORY_RECEIVED, bytes.len);
    renew_deadline(c);
    if (c->in.len == 0) {
        buf_span_bytes(&c->in, handle_packets(c, bytes));
    } else {
        buf_span_bytes(&c->in, bytes);
        handle_buffered(c);
    }
    after_input(c);
}

static void run(struct mqtt_client *c)
{
    const bool was_open = c->is_open, was_held = c->is_held;
    for (int count = 0; !c->is_closed && c->step && !c->is_waiting && c->saved >= c->step_needs; count++) {
        if (count == STEPS_PER_TURN) {
            mqtt_schedule(c);
            break;
        }
        mqtt_step_fn *step = c->step;
        c->step = NULL;
        step(c);
    }
    if (c->is_closed) {
        finish(c);
        return;
    }
    handle_buffered(c);
    if (c->is_open != was_open || (was_held && !c->is_held)) {
        renew_deadline(c);
    }
    after_input(c);
}

void mqtt_clients_turn(struct mqtt_service *s)
{
    struct list due;
    list_init(&due);
    list_splice(&due, &s->due);
    for (struct list *item; (item = list_pop(&due));) {
        run(list_entry(item, struct mqtt_client, due_link));
    }
}

// A client may publish and leave at once, so what it has sent is still handled.
static bool hangup(void *connection, enum hangup how)
{
    struct mqtt_client *c = connection;
    if (c->is_closed || c->is_refused || (how != HANGUP_UNREAD && !c->step && !c->is_held)) {
        return false;
    }
    if (!c->has_hung_up) {
        c->deadline_ns = mqtt_now_ns(c->service) + (uint64_t)HANGUP_GRACE_MS * MQTT_NS_PER_MS;
    }
    c->has_hung_up = true;
    c->is_input_ended |= how != HANGUP_UNREAD;
    mqtt_schedule(c);
    return true;
}

static uint64_t deadline(const void *connection)
{
    const struct mqtt_client *c = connection;
    return c->check_at_ns < c->deadline_ns ? c->check_at_ns : c->deadline_ns;
}

// A client without a keep alive could otherwise hold the memory of all protocols for ever.
static void check_memory(struct mqtt_client *c, uint64_t now)
{
    const struct budget *b = c->service->shared->budget;
    const uint64_t stall_ns = (uint64_t)STALL_MS * MQTT_NS_PER_MS;
    const bool holds_output = c->out_charged > BUDGET_WINDOW_MIN, holds_input = c->partial_charged > 0;
    if (holds_output && now >= c->moved_at_ns + stall_ns && budget_is_spent(b, BUDGET_OUTPUT)) {
        mqtt_close(c, MQTT_BUSY, "the client has read nothing for 30 s, and other clients need its memory");
        client_socket_close(c->socket, true);
        return;
    }
    if (holds_input && !c->is_held && now >= c->heard_at_ns + stall_ns &&
        budget_is_spent(b, BUDGET_PARTIAL)) {
        mqtt_close(c, MQTT_BUSY, "a packet has been unfinished for 30 s, and other clients need its memory");
        return;
    }
    if (c->is_starved && !budget_is_spent(b, BUDGET_OUTPUT)) {
        c->is_starved = false;
        mqtt_schedule(c);
    }
    c->moved_at_ns = holds_output ? c->moved_at_ns : now;
    const bool is_watched = holds_output || holds_input || c->is_starved;
    c->check_at_ns = is_watched ? now + (uint64_t)CHECK_MS * MQTT_NS_PER_MS : UINT64_MAX;
}

static void tick(void *connection)
{
    struct mqtt_client *c = connection;
    const uint64_t now = mqtt_now_ns(c->service);
    if (now >= c->check_at_ns) {
        check_memory(c, now);
    }
    if (now < c->deadline_ns) {
        return;
    }
    if (c->is_refused) {
        mqtt_refuse_login(c);
    } else if (!c->is_open) {
        mqtt_close(c, MQTT_UNAVAILABLE, "the connection was not established within mqtt.login_timeout");
    } else if (c->is_held && !c->has_hung_up && c->reply_bytes <= REPLY_BYTES_MAX) {
        renew_deadline(c);  // It is the broker that does not read.
    } else {
        mqtt_close(c, MQTT_KEEP_ALIVE_TIMEOUT, "the client has been silent for too long");
    }
}

static void *create(void *service, struct client_socket *socket, const struct client_peer *peer)
{
    struct mqtt_service *s = service;
    struct mqtt_client *c = mem_zalloc(sizeof(*c));
    c->service = s;
    c->socket = socket;
    c->deadline_ns = mqtt_now_ns(s) + (uint64_t)s->settings.login_timeout_ms * MQTT_NS_PER_MS;
    c->check_at_ns = UINT64_MAX;
    list_init(&c->due_link);
    list_init(&c->subscriptions);
    list_init(&c->unsent);
    list_init(&c->flights);
    map_init_u64(&c->receipts);
    map_init_u64(&c->sources);
    map_init_bytes(&c->own_aliases);
    map_init_u64(&c->flights_by_id);
    map_init_u64(&c->inherited);
    session_init(&c->session, s->sessions, mqtt_session_protocol(0, peer->is_websocket), peer);
    c->session.handshake_ms = s->settings.login_timeout_ms;
    return c;
}

const struct protocol mqtt_wire = {.name = "MQTT",
                                   .create = create,
                                   .destroy = destroy,
                                   .input = input,
                                   .hangup = hangup,
                                   .output = output,
                                   .output_taken = output_taken,
                                   .has_output = has_output,
                                   .deadline = deadline,
                                   .tick = tick};
