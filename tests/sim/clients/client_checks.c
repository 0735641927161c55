// SPDX-License-Identifier: Apache-2.0
// What a client expects of its connection: answers and heartbeats in time, and no end without a reason.
#include "node/base/minmax.h"
#include "tests/sim/clients/client.h"

// Without faults, every request is answered within this time.
#define ANSWER_NS (5 * SIM_S)
// For the delays of the network, and for the ticks at which the checks run.
#define SLACK_NS (400 * SIM_MS)
// No consequence of a failure comes later than this, as the refusal of a change without a majority does.
#define AFTERMATH_NS (10 * SIM_S)

static uint64_t share_of_heartbeat_ns(const struct client *c, uint32_t percent)
{
    return c->style.heartbeat_s * SIM_S / 100 * percent;
}

// A commit answers for all messages of its transaction, which a rate may have held up for a long time.
static uint64_t concerned_since_ns(const struct client *c)
{
    const bool commits_messages = c->is_committing && !c->is_rolling_back && c->pending_count > 0;
    const uint64_t begun_ns = commits_messages ? c->pending[0].sent_ns : run_now(c->run);
    return max_u64(c->connected_ns, begun_ns - min_u64(begun_ns, AFTERMATH_NS));
}

bool client_commits_to_replaced_queue(const struct client *c)
{
    const struct topology *t = &c->run->topology;
    for (uint32_t i = 0; i < c->pending_count && c->is_committing && !c->is_rolling_back; i++) {
        const struct publication *p = &c->pending[i];
        for (uint32_t s = 0; s < t->sinks_count; s++) {
            const struct ledger_sink *state = &c->run->ledger.sinks[s];
            const bool is_routed = (p->message->route->sinks >> s & 1) != 0;
            const bool has_ended = state->open_excuses > 0 || p->sent_ns <= state->excused_until_ns;
            if (t->sinks[s].kind == SINK_TEMPORARY && is_routed && has_ended) {
                return true;
            }
        }
    }
    return false;
}

void client_check_reason(struct client *c, const char *what)
{
    const uint64_t now = run_now(c->run);
    client_log(c, "gets %s", what);
    if (c->style.is_intruder || c->may_be_closed || run_has_failed_since(c->run, concerned_since_ns(c))) {
        return;
    }
    if (c->style.sink && c->style.sink->has_timeout) {
        world_count(c->run->world, "consumer_timeouts", 1);
    } else if (!c->is_mute) {
        client_violation(c, "gets %s although nothing has failed", what);
    } else if (now + SLACK_NS < c->sent_ns + share_of_heartbeat_ns(c, c->style.protocol->silence_percent)) {
        client_violation(c, "gets %s after only %u ms of silence, with a heartbeat of %u s", what,
                         (unsigned)((now - c->sent_ns) / SIM_MS), c->style.heartbeat_s);
    }
}

// Whether the client has waited for longer than `limit_ns`, in a time in which it read and nothing failed.
static bool is_overdue(const struct client *c, uint64_t since_ns, uint64_t limit_ns)
{
    const uint64_t now = run_now(c->run);
    return !c->is_stalled && !c->style.has_quota && now > max_u64(since_ns, c->reading_ns) + limit_ns &&
           run_is_steady_since(c->run, now - limit_ns);
}

static void check_heartbeats(const struct client *c)
{
    const struct client_protocol *protocol = c->style.protocol;
    if (c->style.heartbeat_s == 0 || c->state != CLIENT_OPEN) {
        return;
    }
    // A broker that counts its own ticks may need one more interval to notice the silence.
    const uint64_t silence_ns = share_of_heartbeat_ns(c, protocol->silence_percent + 100) + SLACK_NS;
    if (c->is_mute && is_overdue(c, c->sent_ns, silence_ns)) {
        client_violation(c, "is not closed although it has missed its heartbeats of %u s",
                         c->style.heartbeat_s);
    }
    const uint64_t gap_ns = share_of_heartbeat_ns(c, protocol->heartbeat_percent) + SLACK_NS;
    if (!c->is_mute && !c->may_be_closed && is_overdue(c, max_u64(c->heard_ns, c->state_ns), gap_ns)) {
        client_violation(c, "has heard nothing for %u ms, with a heartbeat of %u s",
                         (unsigned)(gap_ns / SIM_MS), c->style.heartbeat_s);
    }
}

static bool is_overdue_in_outage(const struct client *c, uint64_t sent_ns)
{
    return c->run->outage_answer_ns > 0 && !c->is_stalled &&
           run_now(c->run) > max_u64(sent_ns, c->reading_ns) + c->run->outage_answer_ns &&
           !run_node_has_failed_since(c->run, c->current->node, c->connected_ns);
}

// A get or a new subscription waits for the crashed node of a classic queue, and a channel answers in order.
static bool awaits_crashed_node(const struct client *c)
{
    const struct client_protocol *protocol = c->style.protocol;
    if (!c->style.sink || c->style.sink != c->run->awaited_sink) {
        return false;
    }
    return c->consumer == CONSUMER_STARTING || (protocol->is_getting && protocol->is_getting(c));
}

static void check_publications(const struct client *c)
{
    if (c->is_committing) {
        if (is_overdue(c, c->commit_ns, ANSWER_NS) ||
            is_overdue_in_outage(c, max_u64(c->commit_ns, c->held_up_ns))) {
            client_violation(c, "gets no answer to its commit");
        }
        return;
    }
    for (uint32_t i = 0; i < c->pending_count && !client_is_transacted(c); i++) {
        const struct publication *p = &c->pending[i];
        if (p->is_sent && (is_overdue(c, p->sent_ns, ANSWER_NS) || is_overdue_in_outage(c, p->sent_ns))) {
            client_violation(c, "gets no answer to message %u for '%s'", p->message->id,
                             p->message->route->key);
            return;
        }
    }
}

// A consumer's end takes two commits: one for its last acknowledgements, and then one for the end itself.
static uint64_t answer_ns(const struct client *c, bool is_end)
{
    return is_end && c->run->has_slow_commits ? 2 * ANSWER_NS : ANSWER_NS;
}

void client_check_deadlines(struct client *c)
{
    static const char *const AWAITED[] = {[CLIENT_OPENING] = "its login",
                                          [CLIENT_REOPENING] = "the end of its session",
                                          [CLIENT_LEAVING] = "its goodbye"};
    check_heartbeats(c);
    if (c->is_mute) {
        return;
    }
    if (c->state != CLIENT_OPEN) {
        if (is_overdue(c, c->state_ns, answer_ns(c, c->state != CLIENT_OPENING))) {
            client_violation(c, "gets no answer to %s", AWAITED[c->state]);
        }
        return;
    }
    const bool is_changing = c->consumer == CONSUMER_STARTING || c->consumer == CONSUMER_ENDING;
    if (is_changing && is_overdue(c, c->consumer_ns, answer_ns(c, c->consumer == CONSUMER_ENDING))) {
        client_violation(c, "gets no answer to the %s of its subscription",
                         c->consumer == CONSUMER_STARTING ? "start" : "end");
    }
    if (awaits_crashed_node(c)) {
        c->held_up_ns = run_now(c->run);
    }
    check_publications(c);
}

// ---- what the phases wait for ----

static bool require(const struct client *c, bool holds, const char *otherwise, struct buf *why)
{
    if (!holds) {
        buf_printf(why, "client %s %s", c->name, otherwise);
    }
    return holds;
}

bool client_is_subscribed(const struct client *c, struct buf *why)
{
    const bool is_needed = c->style.sink && !c->style.is_intruder && !c->style.mqtt.has_will;
    return require(c, !is_needed || c->consumer == CONSUMER_ACTIVE, "cannot subscribe", why);
}

static bool has_read_its_stream(const struct client *c)
{
    return !client_reads_stream(c) ||
           c->reading.next_offset == ledger_stream_end(&c->run->ledger, c->style.sink);
}

bool client_is_at_rest(const struct client *c, struct buf *why)
{
    const struct client_protocol *protocol = c->style.protocol;
    if (c->style.is_intruder) {
        return client_has_left(c, why);
    }
    return require(c, client_can_act(c), "cannot connect, or waits for an answer", why) &&
           require(c, !c->former, "has an older connection with its id that was never closed", why) &&
           require(c, !c->style.sink || c->consumer == CONSUMER_ACTIVE, "cannot subscribe", why) &&
           require(c, c->pending_count == 0 && c->probes_due == 0, "cannot publish", why) &&
           require(c, c->held_count == 0, "is flooded with deliveries", why) &&
           require(c, has_read_its_stream(c), "does not get the end of its stream", why) &&
           require(c, !protocol->is_idle || protocol->is_idle(c), "waits for the broker", why);
}

bool client_has_left(const struct client *c, struct buf *why)
{
    return require(c, c->state == CLIENT_OFFLINE && !c->former, "cannot leave", why);
}
