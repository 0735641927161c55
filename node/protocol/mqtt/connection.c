// SPDX-License-Identifier: Apache-2.0
// MQTT on a connection (node/connection): the limits on packets, and their dispatch.
#include "node/connection/admit.h"
#include "node/connection/client.h"
#include "node/protocol/mqtt/outbox/outbox.h"

enum {
    LARGE_PACKET_BYTES = 128 << 10,  // A larger one is charged as a message that is still arriving.
    CONTROL_BYTES_MAX = 1 << 20,     // Of any packet but PUBLISH.
    PACKETS_PER_TURN = 2048,         // Then other connections get their turn.
    KEPT_BYTES_FREE = 4 << 10,       // A client may keep so much however short memory is.
};

static struct mqtt_client *client_of(const struct connection *conn)
{
    return container_of(conn, struct mqtt_client, conn);
}

void mqtt_charge_kept(struct mqtt_client *c, uint64_t bytes)
{
    budget_set(c->service->shared->budget, BUDGET_MQTT, &c->counts.kept_bytes, c->counts.kept_bytes + bytes);
}

// What is above the target stays free for subscriptions.
bool mqtt_keep(struct mqtt_client *c, uint64_t bytes)
{
    const struct budget *b = c->service->shared->budget;
    mqtt_charge_kept(c, bytes);
    return c->counts.kept_bytes <= KEPT_BYTES_FREE ||
           b->accounts[BUDGET_MQTT].used <= b->accounts[BUDGET_MQTT].target;
}

void mqtt_counts_deinit(struct mqtt_client *c)
{
    budget_release(c->service->shared->budget, BUDGET_MQTT, c->counts.kept_bytes);
}

// ---- output ----

void mqtt_replied(struct mqtt_client *c)
{
    c->counts.packets_out++;
    connection_send(&c->conn);
}

void mqtt_delivered(struct mqtt_client *c)
{
    c->counts.packets_out++;
    connection_send_delivery(&c->conn);
}

static void on_room_changed(struct connection *conn)
{
    if (connection_has_room(conn)) {
        connection_wake(conn);
    } else {
        mqtt_sources_pause(client_of(conn));
    }
}

// ---- input ----

static void start_request(struct mqtt_client *c, struct span bytes, mqtt_step_fn *step)
{
    struct mqtt_request *r = c->request = mem_zalloc(sizeof(*r));
    r->client = c;
    r->call.awaits_nodes = true;
    buf_span_bytes(&r->bytes, bytes);
    connection_keep_input(&c->conn, bytes.len);
    const enum mqtt_reason reason = mqtt_packet_decode(buf_span(&r->bytes), c->version, &r->packet);
    assert(reason == MQTT_SUCCESS);  // The same bytes have just been decoded.
    step(c);
}

void mqtt_request_free(struct mqtt_client *c)
{
    struct mqtt_request *r = c->request;
    if (r) {
        assert(!topology_is_waiting(&r->call) && !mqtt_round_is_running(&r->round));
        connection_keep_input(&c->conn, 0);
        mqtt_joins_deinit(&r->joins);                // Their filters lie in the bytes.
        explicit_bzero(r->bytes.ptr, r->bytes.len);  // It may hold a password.
        buf_deinit(&r->bytes);
        buf_deinit(&r->vhost);
        buf_deinit(&r->reasons);
        mqtt_batch_deinit(&r->batch);
        free(r);
        c->request = NULL;
    }
}

static size_t frame_size(struct connection *conn, struct span input)
{
    struct mqtt_client *c = client_of(conn);
    if (mqtt_steps_state(&c->steps) != MQTT_IDLE) {
        connection_hold(conn);
        return 0;
    }
    const struct mqtt_settings *settings = &c->service->settings;
    const bool is_first = c->state == MQTT_NEW;
    size_t size = 0;
    const enum rc rc = mqtt_packet_size(input, &size);
    if (rc == RC_MALFORMED || (is_first && input.ptr[0] != MQTT_CONNECT << 4)) {
        mqtt_close(c, MQTT_MALFORMED, "the fixed header is malformed, or the first packet is no CONNECT");
    } else if (rc != RC_OK) {
        return input.len + 1;
    } else if (size > (is_first ? settings->unauthenticated_packet_bytes_max : c->own_packet_bytes_max)) {
        mqtt_close(c, MQTT_TOO_LARGE, "a packet is larger than the configured maximum");
    } else if (size > CONTROL_BYTES_MAX && input.ptr[0] >> 4 != MQTT_PUBLISH) {
        mqtt_close(c, MQTT_TOO_LARGE, "a packet other than PUBLISH is larger than 1 MiB");
    } else if (connection_needs_admission(conn) && input.ptr[0] >> 4 == MQTT_PUBLISH) {
        const bool has_qos = (input.ptr[0] & 6) != 0;
        const struct admission_request request = {.unread_bytes = size > input.len ? size : 0,
                                                  .can_be_refused = c->version == MQTT_5 && has_qos};
        connection_admit(conn, &request);
    }
    return size;
}

// The client gives up the rest of its turn if it is paced, or if its messages have begun to wait for
// matching.
static bool handle_publish(struct mqtt_client *c, const struct mqtt_publish *p, struct span frame)
{
    const struct mqtt_service *s = c->service;
    if (c->counts.turn_publishes++ >= mqtt_pacing_limit(s, c->nonce)) {
        mqtt_schedule(c);
        return false;
    }
    const uint64_t deferred_before = s->direct.deferred;
    const bool is_handled = mqtt_handle_publish(c, p, connection_input_behind(&c->conn, frame));
    if (s->direct.deferred != deferred_before) {
        connection_hold(&c->conn);
        mqtt_schedule(c);
    }
    return is_handled;
}

static bool on_frame(struct connection *conn, struct span bytes)
{
    struct mqtt_client *c = client_of(conn);
    struct mqtt_packet p;
    const enum mqtt_reason reason = mqtt_packet_decode(bytes, c->version, &p);
    if (c->version == 0 && p.type == MQTT_CONNECT) {
        c->version = p.connect.version;
    }
    if ((p.type == MQTT_CONNECT) != (c->state == MQTT_NEW)) {
        mqtt_close(c, MQTT_PROTOCOL_ERROR, "CONNECT must be the first packet, and come only once");
    } else if (reason != MQTT_SUCCESS) {
        mqtt_close(c, reason, "a packet breaks the specification");
    } else if (mqtt_has_too_many_parts(&c->service->settings, &p)) {
        mqtt_close(c, MQTT_QUOTA_EXCEEDED,
                   "a packet has more filters or user properties than the configured maximum");
    } else if (p.type == MQTT_CONNECT) {
        start_request(c, bytes, mqtt_connect);
    } else if (p.type == MQTT_PUBLISH) {
        return handle_publish(c, &p.publish, bytes);
    } else if (p.type == MQTT_PUBREL) {
        return mqtt_handle_pubrel(c, p.id);
    } else if (p.type == MQTT_SUBSCRIBE || p.type == MQTT_UNSUBSCRIBE) {
        if (!conn->has_released) {  // Otherwise the client has gone, and its consumers have ended.
            start_request(c, bytes, mqtt_handle_filters);
        }
    } else if (p.type == MQTT_DISCONNECT) {
        mqtt_disconnect(c, &p);
    } else if (p.type == MQTT_PINGREQ) {
        mqtt_handle_ping(c);
    } else {
        mqtt_handle_ack(c, &p);
    }
    return true;
}

// A client may send a request and leave at once, so a hangup waits for the request's steps.
static void on_handled(struct connection *conn)
{
    struct mqtt_client *c = client_of(conn);
    c->counts.turn_publishes = 0;
    if (c->state == MQTT_OPEN) {
        mqtt_acks_send(c);
        mqtt_refusals_turn(c);
        mqtt_flights_turn(c);
        mqtt_fences_turn(c);
        mqtt_handovers_turn(c);
        mqtt_outbox_turn(c);
        mqtt_sources_turn(c);
    }
    if (c->state == MQTT_OPEN) {
        mqtt_session_turn(c);
    }
    if (c->state == MQTT_OPEN) {
        mqtt_publish_turn(c);
    }
    if (!mqtt_is_closed(c) && mqtt_steps_state(&c->steps) != MQTT_IDLE) {
        connection_hold(conn);
    }
}

static void on_run(struct connection *conn)
{
    struct mqtt_client *c = client_of(conn);
    mqtt_check_invariants(c);
    mqtt_steps_run(c);
    if (mqtt_is_closed(c)) {
        mqtt_end_turn(c);
    }
}

// ---- the beginning and the end ----

static void on_close(struct connection *conn, enum connection_cause cause)
{
    struct mqtt_client *c = client_of(conn);
    if (cause == CAUSE_HANGUP) {
        mqtt_close(c, MQTT_SUCCESS, NULL);
    } else if (cause == CAUSE_TIMEOUT) {
        mqtt_close(c, MQTT_UNAVAILABLE, "the connection was not established within mqtt.login_timeout");
    } else if (cause == CAUSE_REFUSED) {
        mqtt_close(c, MQTT_BAD_LOGIN, "the login was refused, or the vhost does not exist");
    } else if (cause == CAUSE_SILENT) {
        mqtt_close(c, MQTT_KEEP_ALIVE_TIMEOUT, "the client has been silent for too long");
    } else {
        mqtt_close(c, MQTT_BUSY, connection_cause_text(cause));
    }
}

static void on_detached(struct connection *conn)
{
    struct mqtt_client *c = client_of(conn);
    mqtt_close(c, MQTT_SUCCESS, NULL);
    if (c->state == MQTT_CLOSED) {
        mqtt_release(c);
    }
    session_end(&c->session);
    mqtt_schedule(c);
}

static bool skips_gate(struct connection *conn, struct span frame)
{
    (void)conn;
    const enum mqtt_type type = frame.ptr[0] >> 4;
    return type != MQTT_CONNECT && type != MQTT_PUBLISH && type != MQTT_SUBSCRIBE && type != MQTT_UNSUBSCRIBE;
}

static const struct connection_ops OPS = {.frame_size = frame_size,
                                          .frame = on_frame,
                                          .skips_gate = skips_gate,
                                          .close = on_close,
                                          .detached = on_detached,
                                          .run = on_run,
                                          .handled = on_handled,
                                          .room_changed = on_room_changed,
                                          .taken = mqtt_deliver_note_taken,
                                          .heartbeat = mqtt_put_probe,
                                          .is_awaited = mqtt_has_will_due,
                                          .release = mqtt_release_early,
                                          .look_ahead = mqtt_look_ahead,
                                          .frames_per_turn = PACKETS_PER_TURN,
                                          .read_ahead_bytes = 1,  // It is read while no packet waits.
                                          .large_frame_bytes = LARGE_PACKET_BYTES,
                                          .window_bytes = MQTT_OUTPUT_BYTES};

static void *create(void *service, struct client_socket *socket, const struct client_peer *peer)
{
    struct mqtt_service *s = service;
    struct mqtt_client *c = mem_zalloc(sizeof(*c));
    c->service = s;
    mqtt_steps_init(c);
    mqtt_receiver_init(c);
    mqtt_subscriptions_init(c);
    mqtt_flights_init(c);
    mqtt_handovers_init(c);
    mqtt_refusals_init(c);
    mqtt_fences_init(c);
    mqtt_publish_init(c);
    mqtt_sources_init(c);
    mqtt_deliver_init(c);
    mqtt_ways_init(c);
    session_init(&c->session, s->sessions, mqtt_session_protocol(0, peer->is_websocket), peer);
    c->session.handshake_ms = s->settings.login_timeout_ms;
    connection_accept(&c->conn, s->connections, &OPS, socket, &c->session);
    connection_set_timeout(&c->conn, s->settings.login_timeout_ms);
    return &c->conn;
}

const struct protocol mqtt_wire = {.name = "MQTT", .create = create, CONNECTION_CLIENT_FUNCTIONS};
