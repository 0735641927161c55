// SPDX-License-Identifier: Apache-2.0
// Heartbeats, deadlines, and the watch over connections that wait for memory or for their client.
#include "node/base/log.h"
#include "node/protocol/stomp/client.h"

enum {
    BEATS_MISSED_MAX = 3,
    CHECK_MS = 250,
    STALL_MS = 30000,           // Without progress, for a client that holds what others need.
    CONSUMER_HANGUP_MS = 1000,  // The same for a client that has hung up and has subscriptions.
};

static uint64_t after(uint64_t at, uint64_t ms)
{
    return at + ms * 1000000;
}

uint64_t stomp_now(const struct stomp_client *c)
{
    return clock_mono_ns(c->service->shared->clock);
}

void stomp_set_deadline(struct stomp_client *c, uint32_t ms)
{
    c->deadline_at = after(stomp_now(c), ms);
    client_socket_want_flush(c->socket);
}

void stomp_watch(struct stomp_client *c)
{
    if (c->check_at == UINT64_MAX) {
        c->check_at = after(stomp_now(c), CHECK_MS);
        client_socket_want_flush(c->socket);
    }
}

// Heartbeats go out at twice the promised rate, because some clients allow for little delay.
static uint64_t beat_send_at(const struct stomp_client *c)
{
    const bool is_needed = c->beat_send_ms > 0 && stomp_output_waiting(c) == 0 && !c->is_broken;
    return is_needed ? after(c->sent_at, c->beat_send_ms / 2) : UINT64_MAX;
}

static uint64_t beat_missed_at(const struct stomp_client *c)
{
    const bool is_expected = c->beat_receive_ms > 0 && c->is_reading && !c->is_hung_up;
    return is_expected ? after(c->received_at, (uint64_t)c->beat_receive_ms * BEATS_MISSED_MAX) : UINT64_MAX;
}

uint64_t stomp_deadline(const void *connection)
{
    const struct stomp_client *c = connection;
    const uint64_t times[] = {c->deadline_at, c->check_at, beat_send_at(c), beat_missed_at(c)};
    uint64_t at = UINT64_MAX;
    for (size_t i = 0; c->state != STOMP_CLOSED && i < sizeof(times) / sizeof(times[0]); i++) {
        at = times[i] < at ? times[i] : at;
    }
    return at;
}

static void drop(struct stomp_client *c, const char *why)
{
    log_warning("connection %s: closing: %s", c->session.name, why);
    stomp_close(c);
    client_socket_close(c->socket, true);
}

static void send_heartbeat(struct stomp_client *c)
{
    buf_u8(&c->out, '\n');
    stomp_output_added(c);
}

static void check(struct stomp_client *c, uint64_t now)
{
    const struct budget *budget = c->service->shared->budget;
    const bool is_partial = !list_is_empty(&c->partial_link);
    const bool is_consumer = map_count(&c->subscriptions) > 0;
    const bool is_unread = stomp_output_waiting(c) > 0 && now >= after(c->sent_at, STALL_MS);
    c->check_at = UINT64_MAX;
    if (c->is_hung_up &&
        now >= after(c->progress_at, is_consumer && c->is_blocked ? CONSUMER_HANGUP_MS : STALL_MS)) {
        drop(c, "the client has gone, and its last frames cannot be handled yet");
    } else if (is_unread && !c->is_blocked && (!c->is_reading || budget_is_spent(budget, BUDGET_OUTPUT))) {
        drop(c, "the client has read nothing for 30 s");
    } else if (is_partial && c->is_reading && now >= after(c->received_at, STALL_MS) &&
               budget_is_spent(budget, BUDGET_PARTIAL)) {
        drop(c, "a frame has been unfinished for 30 s, and other clients need its memory");
    } else if (c->is_hung_up || !c->is_reading || is_partial || c->is_output_full || c->is_starved) {
        // A client that has gone while it is not read is only noticed by writing to it.
        if (c->is_blocked && is_consumer && stomp_output_waiting(c) == 0 &&
            now >= after(c->sent_at, CONSUMER_HANGUP_MS)) {
            send_heartbeat(c);
        }
        c->is_starved = c->is_starved && budget_is_spent(budget, BUDGET_OUTPUT);
        stomp_update_pause(c);
        stomp_watch(c);
        if (c->is_held_for_memory) {
            stomp_go_on(c);
        }
    }
}

static void time_out(struct stomp_client *c)
{
    c->deadline_at = UINT64_MAX;
    if (c->state == STOMP_STARTING) {
        stomp_abort(c, "Login timeout", "the client has not logged in within stomp.login_timeout");
    } else if (c->state == STOMP_FAILING) {
        stomp_close(c);
    } else if (c->starting && !queue_session_is_led(c->starting->base.queue)) {
        stomp_refuse(c, 541,
                     "the queue has no majority of its replicas: start the missing nodes and try again");
    } else if (c->starting) {
        stomp_set_deadline(c, STOMP_QUEUE_WAIT_MS);
    } else {
        stomp_subscriptions_stop_waiting(c);
        stomp_go_on(c);
    }
}

void stomp_tick(void *connection)
{
    struct stomp_client *c = connection;
    const uint64_t now = stomp_now(c);
    if (c->state != STOMP_CLOSED && now >= c->deadline_at) {
        time_out(c);
    }
    if (c->state != STOMP_CLOSED && now >= beat_missed_at(c)) {
        drop(c, "missed heartbeats from the client");
    }
    if (c->state != STOMP_CLOSED && now >= beat_send_at(c)) {
        send_heartbeat(c);
    }
    if (c->state != STOMP_CLOSED && now >= c->check_at) {
        check(c, now);
    }
}
