// SPDX-License-Identifier: Apache-2.0
// A connection whose publishes wait for an alarm, a quota, a rate or a stopped queue. That can take hours,
// and must neither hide the end of a client nor drop one that is alive.
//
// Heartbeats and the end of the input are behind the publishes, so the end is found in other ways. The kernel
// reports a close that has reached it, a write finds one that is stuck behind unsent bytes, and TCP keepalive
// finds a machine that has gone. What the client holds is then released, and its publishes go on.
//
// None of that finds a frozen process, or a dead one behind a proxy. So a client that others may be waiting
// for is read some way beyond its publish, which shows whether its heartbeats still come.
#include "node/base/log.h"
#include "node/connection/parts.h"
#include "node/session/admission.h"

enum {
    READ_AHEAD_BYTES = 1 << 20,         // For pings, which a live client needs to have answered.
    HEARTBEAT_AHEAD_BYTES = 256 << 10,  // For heartbeats.
    TIGHT_AHEAD_BYTES = 64 << 10,       // For both, once long backlogs have used the memory for more.
    RELEASE_CHECKS = 3,     // A backlog that is handled sooner after a hangup keeps its acknowledgements.
    UNANSWERED_MS = 20000,  // With the release, this stays below CONNECTION_STALL_MS.
    UNANSWERED_MIN_MS = 5000,
    // A write makes a closed socket drop what it has not sent. So there is none while the input moves fast
    // enough to reach the close soon.
    WRITE_CHECKS = 12,
    FAST_INPUT_BYTES = 4 << 20,
};

void connection_leave_admission(struct connection *c)
{
    if (c->session && c->session->admission) {
        admission_cancel(c->session->admission);
    }
}

static bool is_awaited(const struct connection *c)
{
    if (c->session && (c->session->consumers > 0 || c->session->may_own_queues)) {
        return true;
    }
    return c->ops->is_awaited && c->ops->is_awaited(c);
}

// ---- reading ahead ----

// After a hangup the rest is in our kernel, and shows whether the client has said goodbye.
bool connection_reads_past_limit(const struct connection *c)
{
    const struct budget *budget = c->set->budget;
    if ((c->pauses & (PAUSE_OUTPUT | PAUSE_PARTIAL | PAUSE_LOGIN)) || budget_is_spent(budget, BUDGET_INPUT)) {
        return false;
    }
    const size_t waiting = connection_input_waiting(c);
    if (budget_is_tight(budget, BUDGET_INPUT) &&
        waiting >= budget_window(budget, BUDGET_INPUT, TIGHT_AHEAD_BYTES)) {
        return false;
    }
    if (c->partial_charged > 0 && budget_is_tight(budget, BUDGET_PARTIAL)) {
        return false;
    }
    if (c->peer != PEER_PRESENT) {
        return true;
    }
    if (c->ops->look_ahead) {
        return waiting < c->front_size + READ_AHEAD_BYTES;
    }
    if (c->pauses & (PAUSE_ALARM | PAUSE_STOPPED_QUEUE)) {
        return false;  // As in RabbitMQ, a client need not send heartbeats during an alarm.
    }
    return c->silence_ms > 0 && waiting < HEARTBEAT_AHEAD_BYTES && is_awaited(c);
}

// A library may send no heartbeats while it waits for a confirm, and a short hold must not end its client.
uint32_t connection_limited_silence_ms(const struct connection *c)
{
    return c->ops->look_ahead ? c->silence_ms : max_u32(c->silence_ms, UNANSWERED_MS);
}

void connection_look_ahead(struct connection *c)
{
    const size_t waiting = connection_input_waiting(c);
    if (waiting > 0 && c->ops->look_ahead && c->state == CONNECTION_OPEN) {
        c->ops->look_ahead(c, span_of(c->in.ptr + c->in_pos, waiting));
    }
}

// ---- the check of every second ----

static uint32_t probe(const struct connection *c, bool is_on)
{
    return c->io->probe ? c->io->probe(c->socket, is_on) : 0;
}

static void check_present(struct connection *c, uint64_t now_ns)
{
    uint32_t patience_ms = UNANSWERED_MS;
    if (c->silence_ms > 0) {
        patience_ms = min_u32(max_u32(c->silence_ms, UNANSWERED_MIN_MS), UNANSWERED_MS);
    }
    if (probe(c, true) >= patience_ms) {
        log_warning("connection %s: the client is held back, and its machine has not answered for %u ms",
                    c->session ? c->session->name : "", patience_ms);
        (void)connection_hangup(c, HANGUP_BROKEN);  // The protocol closes the socket in its own time.
        return;
    }
    if (c->limited_checks++ == 0) {
        c->limited_mark = (uint32_t)c->received_bytes;
    }
    if (c->limited_checks == WRITE_CHECKS) {
        c->limited_checks = 0;
        const bool is_slow = (uint32_t)c->received_bytes - c->limited_mark < FAST_INPUT_BYTES;
        if (is_slow && !c->is_reading && is_awaited(c)) {
            connection_send_heartbeat(c, now_ns);
        }
    }
}

// Only while a publish waits is it certain that no other request is under way.
void connection_release_if_due(struct connection *c)
{
    if (!c->is_release_due || !(c->pauses & PAUSES_OF_LIMITS) || c->state >= CONNECTION_CLOSED) {
        return;
    }
    c->is_release_due = false;
    if (c->ops->release) {
        c->has_released = true;
        c->ops->release(c);
    } else if (!c->is_hangup_told) {
        c->is_hangup_told = true;
        connection_end_for(c, CAUSE_HANGUP);
    }
}

static void check_departed(struct connection *c)
{
    if (c->departed_checks < UINT8_MAX) {
        c->departed_checks++;
    }
    c->is_release_due = c->departed_checks >= RELEASE_CHECKS && is_awaited(c);
    connection_release_if_due(c);
}

void connection_check_limited(struct connection *c, uint64_t now_ns)
{
    if (!c->is_limited || c->state >= CONNECTION_CLOSED) {
        return;
    }
    if (!(c->pauses & PAUSES_OF_LIMITS) && list_is_empty(&c->due_link)) {
        connection_leave_admission(c);  // Others get a turn that it has not used.
        c->is_limited = c->has_backlog;
    }
    if (!c->is_limited) {
        c->limited_checks = 0;
        probe(c, false);
        if (c->session && c->state == CONNECTION_OPEN && c->peer == PEER_PRESENT) {
            c->session->has_awaited_queue = false;
        }
        if (connection_limited_silence_ms(c) > c->silence_ms) {
            connection_note_heard(c, now_ns);  // The shorter timeout starts now.
        }
    } else if (c->peer == PEER_PRESENT) {
        check_present(c, now_ns);
    } else {
        check_departed(c);
    }
}
