// SPDX-License-Identifier: Apache-2.0
// Heartbeats, the timeout, and the check of every second.
//
// While we do not read a socket, the peer's heartbeats and even its close cannot reach us. Output that stands
// still proves nothing then, because a peer that is stuck in a write may stop reading too. So such a peer is
// never taken for dead. If no output waits, a heartbeat is written, which a closed socket answers with a
// reset.
//
// The deadlines of slow peers count checks, so time in which the worker stood still is not held against a
// peer. An idle connection has no check.
#include "node/connection/parts.h"
#include "node/session/session.h"

enum {
    // Timers run before sockets are read. So silence is noticed this much early, and confirmed this much
    // later.
    SUSPECT_MS = 50,
    // A connection is busy once two reads or two writes come this close together, apart from its handshake.
    BUSY_GAP_MS = 100,
    HANDSHAKE_TRANSFERS = 8,
    PARTIAL_GROWTH_MIN = 1 << 20,  // Less than this is no progress while others have unfinished messages too.
};

void connection_watch(struct connection *c)
{
    if (c->check_at == UINT64_MAX && c->state < CONNECTION_CLOSED) {
        c->check_at = connection_now(c) + CONNECTION_CHECK_MS * NS_PER_MS;
        c->unread_checks = c->paused_checks = 0;
        c->io->want_flush(c->socket);
    }
}

void connection_note_heard(struct connection *c, uint64_t now_ns)
{
    c->heard_at = now_ns;
    c->suspect_until = UINT64_MAX;
}

void connection_note_read(struct connection *c, uint64_t now_ns)
{
    c->unread_checks = CONNECTION_MOVED;
    if (c->is_limited && c->is_full) {
        connection_note_heard(c, now_ns);  // It may be the only sign of life that can reach us.
    }
}

void connection_note_traffic(struct connection *c, uint64_t count, uint64_t before_ns, uint64_t now_ns)
{
    if (!c->is_busy && count > HANDSHAKE_TRANSFERS && now_ns - before_ns < BUSY_GAP_MS * NS_PER_MS) {
        c->is_busy = true;
        connection_watch(c);
    }
}

uint32_t connection_hangup_wait_ms(const struct connection *c)
{
    const uint32_t ms = c->ops->hangup_wait_ms ? c->ops->hangup_wait_ms(c) : CONNECTION_STALL_MS;
    assert(ms <= CONNECTION_STALL_MS);
    return ms;
}

void connection_set_timeout(struct connection *c, uint32_t ms)
{
    if (c->state != CONNECTION_REFUSING && c->state < CONNECTION_CLOSED) {
        c->timeout_at = connection_now(c) + ms * NS_PER_MS;
        c->io->want_flush(c->socket);
    }
}

void connection_clear_timeout(struct connection *c)
{
    if (c->state == CONNECTION_OPEN) {
        c->timeout_at = UINT64_MAX;
    }
}

void connection_deadline_changed(struct connection *c)
{
    if (c->state < CONNECTION_CLOSED) {
        c->io->want_flush(c->socket);
    }
}

// ---- heartbeats ----

void connection_set_heartbeats(struct connection *c, uint32_t heartbeat_ms, uint32_t silence_ms)
{
    c->heartbeat_ms = heartbeat_ms;
    c->silence_ms = silence_ms;
    c->sent_at = connection_now(c);
    connection_note_heard(c, c->sent_at);
    connection_deadline_changed(c);
}

// Output that waits will do as a heartbeat once the peer reads it.
static bool may_send_heartbeat(const struct connection *c)
{
    const bool is_alive = c->state == CONNECTION_OPEN || c->state == CONNECTION_FINISHING;
    return is_alive && c->ops->heartbeat && c->peer != PEER_GONE && connection_output_waiting(c) == 0;
}

static uint64_t heartbeat_at(const struct connection *c)
{
    return c->heartbeat_ms > 0 && may_send_heartbeat(c) ? c->sent_at + c->heartbeat_ms * NS_PER_MS
                                                        : UINT64_MAX;
}

static void send_heartbeat(struct connection *c, uint64_t now_ns)
{
    c->sent_at = now_ns;
    c->ops->heartbeat(c);
    connection_send(c);
}

void connection_send_heartbeat(struct connection *c, uint64_t now_ns)
{
    if (may_send_heartbeat(c)) {
        send_heartbeat(c, now_ns);
    }
}

static uint64_t suspect_ns(const struct connection *c)
{
    return min_u64(SUSPECT_MS, c->silence_ms / 2) * NS_PER_MS;
}

static uint64_t silent_at(const struct connection *c)
{
    if (c->silence_ms == 0 || c->state != CONNECTION_OPEN || c->peer != PEER_PRESENT || !c->is_reading) {
        return UINT64_MAX;
    }
    if (c->suspect_until != UINT64_MAX) {
        return c->suspect_until;
    }
    const uint32_t silence_ms = c->is_limited ? connection_limited_silence_ms(c) : c->silence_ms;
    return c->heard_at + silence_ms * NS_PER_MS - suspect_ns(c);
}

static void on_silence(struct connection *c, uint64_t now_ns)
{
    if (c->suspect_until == UINT64_MAX) {
        c->suspect_until = now_ns + suspect_ns(c);
    } else {
        c->silence_ms = 0;
        connection_end_for(c, CAUSE_SILENT);
    }
}

// ---- the check of every second ----

static bool is_paused(const struct connection *c)
{
    return c->state == CONNECTION_OPEN && (c->pauses != 0 || !c->is_reading);
}

// Under a rate nobody waits for the end, because limited.c releases what the client holds. The wait for
// the routes has a bound of its own, and must not cost a consumer its last publishes.
static void check_hangup(struct connection *c)
{
    if (c->peer == PEER_PRESENT || c->state != CONNECTION_OPEN || c->is_hangup_told) {
        return;
    }
    const bool is_throttled = (c->pauses & PAUSE_RATE) || (c->is_limited && c->pauses == 0);
    const uint32_t wait_ms =
        is_throttled || c->gate_wait ? CONNECTION_STALL_MS : connection_hangup_wait_ms(c);
    if ((uint32_t)++c->hangup_checks * CONNECTION_CHECK_MS >= wait_ms) {
        c->is_hangup_told = true;
        connection_end_for(c, CAUSE_HANGUP);
    }
}

// The peer has read something if the kernel has less to send than before, or if it waits for our disk.
static void check_unsent(struct connection *c, uint64_t now_ns)
{
    const bool matters = (is_paused(c) || c->is_limited) && connection_output_waiting(c) > 0;
    const uint32_t unsent = matters ? connection_unsent(c) : 0;
    if (matters && (unsent < c->unsent_mark || (unsent == 0 && connection_awaits_disk(c)))) {
        connection_note_read(c, now_ns);
    }
    c->unsent_mark = unsent;
}

static void check_paused(struct connection *c, uint64_t now_ns)
{
    if (!is_paused(c)) {
        return;
    }
    // Only a pause that the peer has caused, and that only the peer can end, is held against it.
    if (!(c->pauses & PAUSE_OUTPUT) || (c->pauses & PAUSES_OF_LIMITS)) {
        c->unread_checks = 0;
    } else if (++c->unread_checks >= CONNECTION_STALL_CHECKS) {
        connection_end_for(c, CAUSE_UNREAD);
        return;
    }
    const uint32_t wait_ms = connection_hangup_wait_ms(c);
    const bool is_end_known = c->is_limited && c->peer != PEER_PRESENT;
    if (c->is_reading || is_end_known || wait_ms == CONNECTION_STALL_MS || !may_send_heartbeat(c)) {
        c->paused_checks = 0;
    } else if ((uint32_t)++c->paused_checks * CONNECTION_CHECK_MS >= wait_ms) {
        c->paused_checks = 0;
        send_heartbeat(c, now_ns);
    }
}

static void check_growth(struct connection *c, uint64_t bytes_min)
{
    const uint64_t length = connection_partial_length(c);
    if (!c->partial->is_overdue && length >= c->partial->mark + bytes_min) {
        c->partial->mark = length;
        c->partial_checks = 0;
    } else if (++c->partial_checks >= CONNECTION_STALL_CHECKS) {
        c->partial_checks = 0;
        connection_end_for(c, CAUSE_UNFINISHED);
    }
}

// The time does not count while it is the node that keeps the peer from sending, unless that might never end.
static void check_partial(struct connection *c)
{
    const struct connection_set *set = c->set;
    const bool is_alarm = c->session && session_service_alarms(c->session->service) != 0;
    if (c->partial_charged == 0 || c->state != CONNECTION_OPEN) {
        return;
    }
    if (is_alarm) {
        if (connection_partial_holds_alarm(c)) {
            check_growth(c, PARTIAL_GROWTH_MIN);
        }
        if (c->partial) {
            connection_check_turn_in_alarm(c);
        }
        return;
    }
    const bool was_paused = is_paused(c);  // The pause for a write that is tried again does not count.
    connection_check_turn(c);
    if (was_paused || !budget_is_spent(set->budget, BUDGET_PARTIAL)) {
        return;
    }
    const bool is_alone = set->partials.next == set->partials.prev;
    check_growth(c, is_alone ? 1 : PARTIAL_GROWTH_MIN);
}

static void free_unused_buffers(struct connection *c, uint64_t now_ns)
{
    const bool is_sending = now_ns - c->sent_at < CONNECTION_CHECK_MS * NS_PER_MS;
    const bool is_receiving = now_ns - c->heard_at < CONNECTION_CHECK_MS * NS_PER_MS;
    c->is_busy = c->is_busy && (is_sending || is_receiving);
    if (!is_sending) {
        buf_shrink(&c->out, 0);
        connection_charge_output(c);
    }
    if (!is_receiving) {
        buf_shrink(&c->in, 0);
        connection_input_changed(c);
    }
}

static void check(struct connection *c, uint64_t now_ns)
{
    connection_check_invariants(c);
    c->check_at = now_ns + CONNECTION_CHECK_MS * NS_PER_MS;
    free_unused_buffers(c, now_ns);
    check_unsent(c, now_ns);
    check_hangup(c);
    connection_check_limited(c, now_ns);
    check_paused(c, now_ns);
    check_partial(c);
    if (!c->is_busy && !c->is_limited && !is_paused(c) && c->peer == PEER_PRESENT &&
        c->partial_charged == 0) {
        c->check_at = UINT64_MAX;
    }
}

// ---- the socket's side ----

uint64_t connection_deadline(const struct connection *c)
{
    if (c->state >= CONNECTION_CLOSED) {
        return UINT64_MAX;
    }
    const uint64_t check_at = min_u64(c->check_at, connection_claim_deadline(c));
    const uint64_t own_at = min_u64(min_u64(c->timeout_at, check_at), min_u64(heartbeat_at(c), silent_at(c)));
    return c->ops->deadline ? min_u64(own_at, c->ops->deadline(c)) : own_at;
}

void connection_tick(struct connection *c)
{
    assert(!c->is_handling);
    const uint64_t now = connection_now(c);
    if (c->state == CONNECTION_REFUSING && now >= c->timeout_at) {
        connection_end_for(c, CAUSE_REFUSED);
    } else if (now >= c->timeout_at) {
        c->timeout_at = UINT64_MAX;
        connection_end_for(c, CAUSE_TIMEOUT);
    }
    if (now >= silent_at(c)) {
        on_silence(c, now);
    }
    if (now >= connection_claim_deadline(c)) {
        connection_check_drained(c);
    }
    if (now >= heartbeat_at(c)) {
        send_heartbeat(c, now);
    }
    if (c->state < CONNECTION_CLOSED && now >= c->check_at) {
        check(c, now);
    }
    if (c->state < CONNECTION_CLOSED && c->ops->deadline && now >= c->ops->deadline(c)) {
        c->ops->tick(c, now);
    }
}
