// SPDX-License-Identifier: Apache-2.0
// The checks on each delivery: nothing is invented, repeats are flagged, and the order holds.
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "tests/sim/clients/body.h"
#include "tests/sim/clients/run.h"
#include <inttypes.h>
#include <stdlib.h>

void ledger_deinit(struct ledger *l)
{
    for (uint32_t i = 0; i < l->messages_count; i++) {
        free(l->messages[i]);
    }
    for (uint32_t i = 0; i < SINKS_MAX; i++) {
        buf_deinit(&l->sinks[i].offsets);
    }
    for (uint32_t i = 0; i < l->removals_count; i++) {
        buf_deinit(&l->removals[i].input);
    }
}

// ---- publishing ----

struct message *ledger_add(struct ledger *l, const struct message *draft)
{
    assert(l->messages_count < MESSAGES_MAX);
    struct message *m = mem_alloc(sizeof(*m));
    *m = *draft;
    l->messages[l->messages_count++] = m;
    m->id = l->messages_count;
    m->sent_ns = run_now(l->run);
    m->sends = 1;
    return m;
}

// Whether one publisher has issued `a` before `b`. A will is the last message of its connection.
static bool precedes(const struct message *a, const struct message *b)
{
    if (a->epoch != b->epoch) {
        return a->epoch < b->epoch;
    }
    return !a->is_will && (b->is_will || a->id < b->id);
}

void ledger_confirm(struct ledger *l, struct message *m)
{
    if (m->state == MESSAGE_FORBIDDEN) {
        sim_violation(l->run->sim, "message %u is confirmed to a user who may not publish", m->id);
        return;
    }
    assert(m->state == MESSAGE_IN_DOUBT);
    m->state = MESSAGE_CONFIRMED;
    m->confirmed_ns = run_now(l->run);
    const struct message **retained = &l->retained[m->route->index];
    if (m->is_retained && !m->is_will && (!*retained || precedes(*retained, m))) {
        *retained = m;
    }
    sim_trace(l->run->sim, m->id, m->confirmed_ns);
    world_count(l->run->world, "confirms", 1);
}

void ledger_withdraw(struct ledger *l, struct message *will)
{
    will->state = MESSAGE_WITHDRAWN;
    for (uint32_t i = 0; i < SINKS_MAX; i++) {
        if (will->copies[i].deliveries > 0) {
            sim_violation(l->run->sim, "will %u was published although its client sent DISCONNECT", will->id);
        }
    }
}

// ---- nothing is invented ----

static bool is_routed_to(const struct ledger *l, const struct message *m, const struct sink *sink)
{
    const struct topology *t = &l->run->topology;
    for (uint32_t i = 0; i < t->sinks_count; i++) {
        if (t->sinks[i].dead_letters == sink && m->copies[i].is_discarded) {
            return true;
        }
    }
    return route_has_sink(m->route, sink);
}

static struct message *identify(struct ledger *l, const struct sink *sink, struct span body)
{
    static const char *const REASONS[] = {[MESSAGE_UNCOMMITTED] = "was never committed",
                                          [MESSAGE_FORBIDDEN] = "its user may not publish",
                                          [MESSAGE_WITHDRAWN] =
                                              "is the will of a client that sent DISCONNECT"};
    struct sim *s = l->run->sim;
    const uint32_t id = body_read(body);
    if (id == 0 || id > l->messages_count || l->messages[id - 1]->size != body.len) {
        sim_violation(s, "%s delivers a body of %zu bytes that nobody has published", sink->name, body.len);
        return NULL;
    }
    struct message *m = l->messages[id - 1];
    if (m->state < MESSAGE_IN_DOUBT) {
        sim_violation(s, "%s delivers message %u, which %s", sink->name, id, REASONS[m->state]);
    } else if (!is_routed_to(l, m, sink)) {
        sim_violation(s, "%s delivers message %u, which has no route to it", sink->name, id);
    }
    return m;
}

// ---- repeats ----

// How many times the message may have been stored in the sink.
static uint32_t copies_max(const struct ledger *l, const struct message *m, const struct sink *sink)
{
    const bool has_failed = run_has_failed_since(l->run, m->sent_ns);
    if (sink->is_forwarded && has_failed) {
        return UINT32_MAX;
    }
    if (m->resending == RESEND_REPEATS_AFTER_FAILURE) {
        const bool is_exactly_once = sink->is_exactly_once && !m->may_lose_refusal;
        return has_failed && !is_exactly_once ? m->sends : 1;
    }
    return m->resending == RESEND_REPEATS ? m->sends : 1;
}

static void count_unflagged(struct ledger *l, struct message *m, const struct sink *sink)
{
    struct copy *copy = &m->copies[sink->index];
    const uint64_t most = (uint64_t)copies_max(l, m, sink) * (sink->has_two_sides ? 2 : 1) + copy->retries;
    if (++copy->unflagged > most) {
        sim_violation(l->run->sim, "%s delivers message %u as a new one %u times; it was sent %u times",
                      sink->name, m->id, copy->unflagged, m->sends);
    }
}

static void check_final(struct ledger *l, const struct message *m, const struct sink *sink)
{
    const struct copy *copy = &m->copies[sink->index];
    if (copy->final_ns != 0 && copy->sent_after_ns > copy->final_ns && copies_max(l, m, sink) == 1) {
        sim_violation(l->run->sim, "%s delivers message %u again although its acknowledgement was final",
                      sink->name, m->id);
    }
}

void ledger_finalize(struct ledger *l, struct message *m, const struct sink *sink, uint64_t arrived_ns)
{
    struct copy *copy = &m->copies[sink->index];
    if (copy->final_ns == 0 || arrived_ns < copy->final_ns) {
        copy->final_ns = arrived_ns;
    }
    world_count(l->run->world, "final_acks", 1);
    check_final(l, m, sink);
}

// ---- order ----

static void check_order(struct ledger *l, const struct message *m, const struct sink *sink,
                        struct reading *reading)
{
    const struct message *last = reading->last[m->publisher];
    if (!last || last->route != m->route || !precedes(m, last)) {
        reading->last[m->publisher] = m;
        return;
    }
    // The next connection waits only 2 s for a queue to take a will. And the will of a client on a
    // silent node is published by another, so that client's own messages can come after it.
    const bool may_be_late = sink->is_forwarded || (m->is_will ? !sink->is_direct : last->is_will);
    if (sink->is_unordered || (may_be_late && run_has_failed_since(l->run, m->sent_ns))) {
        return;
    }
    if (m->is_will && m->is_will_accepted) {
        sim_violation(l->run->sim, "%s delivers will %u after message %u of a later connection", sink->name,
                      m->id, last->id);
    } else if (m->epoch == last->epoch && m->sends == 1 && last->sends == 1) {
        sim_violation(l->run->sim, "%s delivers message %u after message %u, which was published later",
                      sink->name, m->id, last->id);
    }
}

// A new subscriber gets the latest retained message, and never an older one after a newer one.
static void check_retained(struct ledger *l, const struct message *m, const struct sink *sink,
                           const struct reading *reading)
{
    struct sim *s = l->run->sim;
    if (!m->is_retained) {
        sim_violation(s, "%s gets message %u as a retained one", sink->name, m->id);
        return;
    }
    if (sink->kind != SINK_TEMPORARY) {
        return;  // A session may have been owed it since an earlier connection.
    }
    const struct message *live = reading->last[m->publisher];
    const struct message *stored = l->retained[m->route->index];
    const bool is_steady = !run_has_failed_since(l->run, m->sent_ns);
    if (live && is_steady && m->sends == 1 && precedes(m, live)) {
        sim_violation(s, "%s gets the retained message %u after the later message %u", sink->name, m->id,
                      live->id);
    }
    const bool is_known = stored && stored->confirmed_ns + RUN_SPREAD_NS < reading->started_ns &&
                          !run_has_failed_since(l->run, reading->started_ns);
    if (is_known && precedes(m, stored) && (is_steady || m->is_will_accepted)) {
        sim_violation(s, "%s gets the retained message %u, which message %u has replaced", sink->name, m->id,
                      stored->id);
    }
}

// Nor does it get a live message after that publisher's later retained one, or the same one again.
static void check_after_retained(struct ledger *l, const struct message *m, const struct sink *sink,
                                 const struct reading *reading)
{
    const struct message *retained = reading->retained[m->publisher];
    if (retained && reading->follows_held && retained->sent_ns < reading->started_ns) {
        return;  // The earlier subscription may have brought it, and it has waited for room in the window.
    }
    if (sink->kind == SINK_TEMPORARY && retained && retained->epoch == m->epoch && !retained->is_will &&
        !m->is_will && m->id <= retained->id && m->sends == 1 && retained->sends == 1 &&
        run_is_steady_since(l->run, m->sent_ns)) {
        sim_violation(l->run->sim, "%s gets message %u after the retained message %u", sink->name, m->id,
                      retained->id);
    }
}

// ---- streams ----

uint64_t ledger_stream_end(const struct ledger *l, const struct sink *sink)
{
    return l->sinks[sink->index].offsets.len / sizeof(uint32_t);
}

// The first reader to pass an offset says what it holds, and every other reader must find the same.
static bool record_offset(struct ledger *l, const struct sink *sink, uint64_t offset, uint32_t id)
{
    struct buf *offsets = &l->sinks[sink->index].offsets;
    if (offset == ledger_stream_end(l, sink)) {
        buf_u32(offsets, id);
        return true;
    }
    uint32_t known = 0;
    memcpy(&known, offsets->ptr + offset * sizeof(known), sizeof(known));
    if (known != id) {
        sim_violation(l->run->sim,
                      "%s has message %u at offset %" PRIu64 " for one reader, and %u for another (0: none)",
                      sink->name, known, offset, id);
    }
    return false;
}

static void read_stream(struct ledger *l, struct message *m, const struct sink *sink, struct reading *reading,
                        const struct delivery *d)
{
    if (!d->has_offset || d->offset < reading->next_offset || d->offset > (uint64_t)MESSAGES_MAX * 100) {
        sim_violation(l->run->sim, "%s delivers offset %" PRIu64 " to a reader at offset %" PRIu64,
                      sink->name, d->offset, reading->next_offset);
        return;
    }
    for (; reading->next_offset < d->offset; reading->next_offset++) {
        record_offset(l, sink, reading->next_offset, 0);
    }
    reading->next_offset++;
    if (record_offset(l, sink, d->offset, m->id)) {
        count_unflagged(l, m, sink);
        check_order(l, m, sink, &l->sinks[sink->index].stored);
    }
    m->copies[sink->index].is_accepted = true;
}

// ---- consuming ----

void ledger_start_reading(struct ledger *l, struct reading *reading, uint64_t offset)
{
    *reading =
        (struct reading){.id = ++l->readings_count, .started_ns = run_now(l->run), .next_offset = offset};
}

static void read_queue(struct ledger *l, struct message *m, const struct sink *sink, struct reading *reading,
                       const struct delivery *d)
{
    struct copy *copy = &m->copies[sink->index];
    const uint64_t sent_after_ns = copy->subscription == reading->id ? run_now(l->run) : reading->started_ns;
    if (sent_after_ns > copy->sent_after_ns) {
        copy->sent_after_ns = sent_after_ns;
    }
    copy->subscription = reading->id;
    copy->present_ns = max_u64(copy->present_ns, reading->started_ns);
    check_final(l, m, sink);
    if (sink->group_concurrency > 0) {
        ledger_check_group(l, m, sink);
    }
    if (d->is_redelivered || (d->may_repeat_after_failure && run_has_failed_since(l->run, m->sent_ns))) {
        return;
    }
    count_unflagged(l, m, sink);
    check_order(l, m, sink, reading);
}

struct message *ledger_deliver(struct ledger *l, const struct sink *sink, struct reading *reading,
                               const struct delivery *d)
{
    struct message *m = identify(l, sink, d->body);
    if (!m) {
        return NULL;
    }
    sim_trace(l->run->sim, m->id, sink->index);
    world_count(l->run->world, "deliveries", 1);
    m->copies[sink->index].deliveries++;
    l->sinks[sink->index].delivered_ns = run_now(l->run);
    if (d->is_retained) {
        check_retained(l, m, sink, reading);
        reading->retained[m->publisher] = m;
        world_count(l->run->world, "retained_deliveries", 1);
    } else if (sink->kind == SINK_STREAM) {
        read_stream(l, m, sink, reading, d);
    } else {
        check_after_retained(l, m, sink, reading);
        read_queue(l, m, sink, reading, d);
    }
    return m;
}

void ledger_settle(struct message *m, const struct sink *sink, enum outcome outcome)
{
    struct copy *copy = &m->copies[sink->index];
    copy->is_accepted |= outcome == OUTCOME_ACCEPT;
    copy->is_discarded |= outcome == OUTCOME_DISCARD && !sink->is_loop;
    copy->retries += outcome == OUTCOME_DISCARD && sink->is_loop;
    copy->failures += outcome == OUTCOME_FAIL;
}
