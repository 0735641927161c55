// SPDX-License-Identifier: Apache-2.0
// The life of a client's connection: connecting, reading, heartbeats and every kind of end.
#include "tests/sim/clients/client.h"
#include "node/base/mem.h"
#include <stdarg.h>
#include <stdlib.h>

enum { TEXT_BYTES = 400 };

struct client *client_create(struct run *run, const struct client_style *style)
{
    assert(run->clients_count < CLIENTS_MAX);
    struct client *c = mem_zalloc(sizeof(*c));
    c->run = run;
    c->index = run->clients_count;
    c->style = *style;
    c->wire = mem_zalloc(style->protocol->wire_bytes);
    snprintf(c->name, sizeof(c->name), "%s-%u", style->protocol->name, c->index);
    run->clients[run->clients_count++] = c;
    if (style->sink && style->sink->kind == SINK_TEMPORARY && !style->is_intruder) {
        ledger_open_excuse(&run->ledger, style->sink);
    }
    return c;
}

void client_destroy(struct client *c)
{
    buf_deinit(&c->in);
    buf_deinit(&c->out);
    buf_deinit(&c->partial);
    buf_deinit(&c->scratch);
    buf_deinit(&c->settled);
    free(c->wire);
    free(c);
}

void client_log(const struct client *c, const char *format, ...)
{
    if (!c->run->sim->is_verbose) {
        return;
    }
    char text[TEXT_BYTES];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    sim_log(c->run->sim, "%s: %s", c->name, text);
}

void client_violation(const struct client *c, const char *format, ...)
{
    char text[TEXT_BYTES];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    sim_violation(c->run->sim, "client %s %s", c->name, text);
}

void client_move(struct client *c, enum client_state next)
{
    static const uint32_t ALLOWED[] = {
        [CLIENT_OFFLINE] = 1u << CLIENT_OPENING,
        [CLIENT_OPENING] = 1u << CLIENT_OPEN | 1u << CLIENT_OFFLINE,
        [CLIENT_OPEN] = 1u << CLIENT_REOPENING | 1u << CLIENT_LEAVING | 1u << CLIENT_OFFLINE,
        [CLIENT_REOPENING] = 1u << CLIENT_OPENING | 1u << CLIENT_OFFLINE,
        [CLIENT_LEAVING] = 1u << CLIENT_OFFLINE,
    };
    assert(ALLOWED[c->state] >> next & 1);
    c->state = next;
    c->state_ns = run_now(c->run);
}

void client_after(struct client *c, uint64_t delay_ns, void (*fn)(struct sim *s, void *arg, uint64_t epoch))
{
    sim_at(c->run->sim, delay_ns, fn, c, c->epoch);
}

static void flush(struct client *c)
{
    if (c->out.len > 0 && c->current && !c->is_mute && !c->is_half_closed) {
        world_socket_send(c->current->socket, buf_span(&c->out));
        c->sent_ns = run_now(c->run);
    }
    c->out.len = 0;
}

void client_end_event(struct client *c)
{
    if (client_can_act(c)) {
        client_send_due(c);
        if (c->style.protocol->replenish && c->consumer == CONSUMER_ACTIVE) {
            c->style.protocol->replenish(c);
        }
    }
    flush(c);
}

// ---- the end of a connection ----

static void connect_soon(struct client *c, uint64_t delay_ns);

static void end_session(struct client *c, bool is_orderly, uint64_t linger_ns)
{
    client_end_publishing(c, is_orderly);
    client_end_consuming(c, is_orderly, linger_ns);
    c->epoch++;
}

static void disconnect(struct client *c, enum habit how, bool is_orderly, uint64_t pause_ns)
{
    struct client_socket_slot *slot = c->current;
    uint64_t linger_ns = 2 * SIM_S;
    if (how == HABIT_TAKE_OVER) {
        c->former = slot;
    } else if (how == HABIT_VANISH) {
        world_socket_abandon(slot->socket);
        linger_ns += 4 * c->style.heartbeat_s * SIM_S;
    } else if (how == HABIT_RESET) {
        world_socket_reset(slot->socket);
    } else {
        world_socket_close(slot->socket);
    }
    if (c->former != slot) {
        slot->socket = NULL;
    }
    c->current = NULL;
    if (c->style.protocol->disconnected) {
        c->style.protocol->disconnected(c, is_orderly);
    }
    end_session(c, is_orderly, linger_ns);
    client_move(c, CLIENT_OFFLINE);
    c->is_stalled = c->is_mute = c->is_half_closed = c->may_be_closed = false;
    connect_soon(c, pause_ns);
}

static uint64_t short_pause_ns(const struct client *c)
{
    return run_chance(c->run, 2) ? 0 : run_between(c->run, 0, 400 * SIM_MS);
}

static uint64_t long_pause_ns(const struct client *c)
{
    return run_between(c->run, 100 * SIM_MS, 1500 * SIM_MS);
}

void client_hang_up(struct client *c, enum habit how)
{
    flush(c);
    disconnect(c, how, false, short_pause_ns(c));
}

void client_close(struct client *c)
{
    client_log(c, "closes");
    client_resume(c);
    client_move(c, CLIENT_LEAVING);
    c->style.protocol->close(c);
}

void client_closed(struct client *c)
{
    if (c->state != CLIENT_LEAVING) {
        client_violation(c, "gets the answer to a goodbye that it has not sent");
        return;
    }
    client_log(c, "has closed");
    disconnect(c, HABIT_DROP, true, short_pause_ns(c));
}

void client_refused(struct client *c, const char *format, ...)
{
    char text[TEXT_BYTES];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    client_check_reason(c, text);
    flush(c);
    disconnect(c, HABIT_DROP, false, long_pause_ns(c));
}

// ---- the socket ----

static void on_received(void *ctx, struct span bytes)
{
    struct client_socket_slot *slot = ctx;
    struct client *c = slot->client;
    if (slot != c->current) {
        return;
    }
    c->heard_ns = run_now(c->run);
    buf_span_bytes(&c->in, bytes);
    size_t pos = 0;
    while (c->current && pos < c->in.len) {
        const size_t size = c->style.protocol->read(c, span_of(c->in.ptr + pos, c->in.len - pos));
        if (size == 0) {
            break;
        }
        pos += size;
    }
    if (pos > 0) {
        buf_consume(&c->in, pos);
    }
    client_end_event(c);
}

static void close_former(struct client *c)
{
    world_socket_close(c->former->socket);
    c->former->socket = NULL;
    c->former = NULL;
}

static void on_ended(void *ctx, enum world_socket_end how)
{
    struct client_socket_slot *slot = ctx;
    struct client *c = slot->client;
    if (slot == c->former) {
        close_former(c);
    } else if (c->is_half_closed) {
        client_log(c, "sees the end after its half-close");
        disconnect(c, HABIT_DROP, false, short_pause_ns(c));
    } else if (c->state == CLIENT_LEAVING && c->style.protocol == &client_mqtt && how == WORLD_END_OF_INPUT) {
        client_closed(c);  // DISCONNECT has no answer.
    } else {
        client_refused(c, "%s",
                       how == WORLD_REFUSED ? "a refused socket"
                       : how == WORLD_RESET ? "a reset"
                                            : "the end of its input");
    }
}

static bool wants_connection(const struct client *c)
{
    const enum run_phase phase = c->run->phase;
    if (c->style.is_intruder) {
        return phase == RUN_LOADED;
    }
    // A will must not be published before its subscribers are there.
    const enum run_phase first = c->style.sink && !c->style.mqtt.has_will ? RUN_SUBSCRIBING : RUN_LOADED;
    return phase >= first && phase < RUN_CLOSING;
}

static void on_connect_due(struct sim *s, void *arg, uint64_t epoch)
{
    static const struct world_socket_handler handler = {.received = on_received, .ended = on_ended};
    (void)s;
    (void)epoch;
    struct client *c = arg;
    struct world *w = c->run->world;
    c->is_connect_due = false;
    if (!wants_connection(c)) {
        return;
    }
    struct client_socket_slot *slot = &c->slots[c->former == &c->slots[0]];
    slot->client = c;
    slot->node = c->style.node != 0 ? c->style.node : world_any_node(w);
    slot->node_starts = world_node_starts(w, slot->node);
    slot->socket = world_connect(w, slot->node, c->style.protocol->port, &handler, slot);
    c->current = slot;
    c->connected_ns = c->heard_ns = c->heartbeat_ns = run_now(c->run);
    c->in.len = c->out.len = c->partial.len = 0;
    client_log(c, "connects to n%u as %s", slot->node, c->style.user);
    world_count(w, "connections", 1);
    client_move(c, CLIENT_OPENING);
    c->style.protocol->log_in(c);
    flush(c);
}

static void connect_soon(struct client *c, uint64_t delay_ns)
{
    if (!c->is_connect_due && wants_connection(c)) {
        c->is_connect_due = true;
        client_after(c, delay_ns, on_connect_due);
    }
}

void client_opened(struct client *c)
{
    client_log(c, "is open");
    client_move(c, CLIENT_OPEN);
    if (c->style.is_intruder && c->style.sink && c->style.protocol->intrude && run_chance(c->run, 2)) {
        c->style.protocol->intrude(c);
    } else if (c->style.sink) {
        client_subscribe(c);
    }
}

void client_session_ended(struct client *c)
{
    client_log(c, "has ended its session");
    end_session(c, true, 0);
    client_move(c, CLIENT_OPENING);
}

// ---- time ----

void client_enter_phase(struct client *c)
{
    const enum run_phase phase = c->run->phase;
    if (phase == RUN_LOADED) {
        client_start_bursts(c);
        client_start_habits(c);
    } else if (phase == RUN_RECOVERING) {
        client_resume(c);
    } else if (phase == RUN_PROBING && !c->style.is_intruder) {
        c->probes_due = (1u << c->style.routes_count) - 1;
    }
    if (c->state == CLIENT_OFFLINE) {
        connect_soon(c, run_between(c->run, 0, 20 * SIM_MS));
    } else if (c->state == CLIENT_OPEN && !c->is_mute && !wants_connection(c)) {
        client_close(c);
    }
    client_end_event(c);
}

// This stands in for TCP's keep-alive, which finds a machine that has come back without the connection.
static bool has_lost_its_node(const struct client *c, const struct client_socket_slot *slot)
{
    return slot && slot->node_starts != world_node_starts(c->run->world, slot->node);
}

static void keep_alive(struct client *c)
{
    const uint64_t now = run_now(c->run), interval_ns = c->style.heartbeat_s * SIM_S;
    if (interval_ns == 0) {
        return;
    }
    if (!c->is_stalled && !c->is_mute && now > c->heard_ns + 3 * interval_ns &&
        !run_is_steady_since(c->run, c->heard_ns)) {
        client_log(c, "gives up on its silent node");
        client_hang_up(c, HABIT_RESET);
    } else if (now + RUN_TICK_NS > c->heartbeat_ns + interval_ns / 2 && c->state != CLIENT_LEAVING) {
        c->heartbeat_ns = now;
        c->style.protocol->heartbeat(c);
    }
}

void client_tick(struct client *c)
{
    if (has_lost_its_node(c, c->former)) {
        close_former(c);
    }
    if (has_lost_its_node(c, c->current)) {
        client_log(c, "finds that its node has restarted");
        client_hang_up(c, HABIT_RESET);
    }
    if (c->state == CLIENT_OFFLINE) {
        return;
    }
    client_check_deadlines(c);
    keep_alive(c);
    if (c->state == CLIENT_OPEN && !c->is_mute && !wants_connection(c)) {
        client_close(c);
    }
    if (client_can_act(c) && c->style.sink && c->consumer == CONSUMER_NONE && !c->style.is_intruder) {
        client_subscribe(c);
    }
    if (client_can_act(c) && c->style.protocol->tick) {
        c->style.protocol->tick(c);
    }
    client_end_event(c);
}
