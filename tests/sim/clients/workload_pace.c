// SPDX-License-Identifier: Apache-2.0
// One queue with a delivery rate, which an operator pauses and resumes, and whose policy and engine change.
//
// A client sees when a message arrives, but not when the queue assigned it. That was after the message was
// sent and after the consumer had asked to subscribe. The checks count only what must have been assigned
// within a time, so they hold whatever the faults delay.
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "tests/sim/clients/workload.h"
#include <stdlib.h>

enum { BURST_MS = 100, DELIVERIES_MAX = 4 * MESSAGES_MAX, TIMEOUT_MS = 120 };
#define POLICY_NAME "queues"  // As topology_policy names it.

struct rate {
    uint64_t count, period_ms;
};

struct pace {
    struct run *run;
    struct sink *sink;
    struct rate of_arguments;  // No policy is faster.
    bool has_timeouts;         // They count as failures until the policy is cleared.

    struct rate of_policy;
    bool is_policy_known;  // `of_policy` has been in force since `policy_ns`.
    uint64_t policy_ns, policy_sent_ns;
    bool is_changing_policy;
    bool has_stray_policy;  // A change has failed, and may take effect at any time.

    uint64_t paused_ns;        // Since when the queue is known to be paused; 0: it is not.
    uint64_t paused_until_ns;  // The pause lasts at least until then.
    bool is_pausing;           // A pause or a resume is under way.
    bool has_stray_pause;

    uint32_t deliveries_count;
    uint64_t assigned_after_ns[DELIVERIES_MAX];  // Ascending.
};

// ---- the checks ----

static bool exceeds(struct rate rate, uint64_t count, uint64_t within_ns)
{
    return (count - 1) * rate.period_ms * SIM_MS > rate.count * (within_ns + BURST_MS * SIM_MS);
}

static void check_rate(struct pace *p, struct client *c)
{
    const uint64_t now = run_now(p->run);
    for (uint32_t i = 0; i < p->deliveries_count; i++) {
        const uint64_t since_ns = p->assigned_after_ns[i];
        const struct rate rate =
            p->is_policy_known && since_ns >= p->policy_ns ? p->of_policy : p->of_arguments;
        if (exceeds(rate, p->deliveries_count - i, now - since_ns)) {
            client_violation(c, "gets the last of %u deliveries within %u ms, at a rate of %u in %u ms",
                             p->deliveries_count - i, (unsigned)((now - since_ns) / SIM_MS),
                             (unsigned)rate.count, (unsigned)rate.period_ms);
            return;
        }
    }
}

void pace_check_delivery(struct client *c, const struct message *m)
{
    struct pace *p = c->run->pace;
    const uint64_t after_ns = max_u64(m->sent_ns, c->reading.started_ns);
    if (p->paused_ns != 0 && after_ns >= p->paused_ns && run_now(p->run) < p->paused_until_ns) {
        client_violation(c, "gets message %u although %s is paused", m->id, p->sink->name);
    }
    if (p->deliveries_count < DELIVERIES_MAX) {
        uint32_t at = p->deliveries_count++;
        for (; at > 0 && p->assigned_after_ns[at - 1] > after_ns; at--) {
            p->assigned_after_ns[at] = p->assigned_after_ns[at - 1];
        }
        p->assigned_after_ns[at] = after_ns;
        check_rate(p, c);
    }
}

// ---- the operator ----

static void command(struct pace *p, json_t *request, world_answer_fn *done)
{
    world_count(p->run->world, "operator_actions", 1);
    world_command(p->run->world, world_any_node(p->run->world), request, done, p);
}

static void aim_at_leader(struct pace *p)
{
    run_aim_fault(p->run, world_queue_leader(p->run->world, NEAR_VHOST, p->sink->name), 3, 500 * SIM_MS);
}

static void on_pause_answered(void *ctx, const json_t *answer)
{
    struct pace *p = ctx;
    p->is_pausing = false;
    p->has_stray_pause |= !run_answer_is_ok(answer);
    if (!p->has_stray_pause && p->paused_until_ns != 0 && p->run->phase == RUN_LOADED) {
        p->paused_ns = run_now(p->run);
        world_count(p->run->world, "pauses", 1);
        aim_at_leader(p);
    }
}

static void pause_or_resume(struct pace *p)
{
    const bool resumes =
        p->paused_until_ns > run_now(p->run) ? !run_chance(p->run, 3) : run_chance(p->run, 8);
    const bool is_timed = run_chance(p->run, 2);
    p->is_pausing = true;
    p->paused_ns = 0;
    p->paused_until_ns = resumes ? 0 : is_timed ? run_now(p->run) + 2 * SIM_S : UINT64_MAX;
    command(p,
            resumes ? world_request("resume_queue", p->sink->name, NULL)
                    : world_request("pause_queue", p->sink->name, is_timed ? "--for=2" : NULL, NULL),
            on_pause_answered);
}

// Sets `of_policy`, and gives a definition with that rate.
static json_t *choose_policy(struct pace *p)
{
    static const struct rate RATES[] = {{1, 3000}, {2, 3000}, {3, 1000}, {7, 700}, {20, 1000}};
    p->of_policy = RATES[run_pick(p->run, sizeof(RATES) / sizeof(RATES[0]))];
    json_t *definition = json_pack("{s:I, s:I}", "delivery-rate", (json_int_t)p->of_policy.count,
                                   "delivery-rate-period", (json_int_t)p->of_policy.period_ms);
    if (p->sink->kind == SINK_CLASSIC && run_chance(p->run, 2)) {
        json_object_set_new(definition, "consensus-engine", json_string("raft"));
    }
    if (p->has_timeouts) {
        json_object_set_new(definition, "consumer-timeout", json_integer(TIMEOUT_MS));
    }
    return definition;
}

static void on_policy_spread(struct sim *s, void *arg, uint64_t is_ok)
{
    struct pace *p = arg;
    p->is_changing_policy = false;
    p->has_stray_policy |= !is_ok;
    p->is_policy_known =
        !p->has_stray_policy && p->run->phase == RUN_LOADED && run_is_steady_since(p->run, p->policy_sent_ns);
    p->policy_ns = s->now;
}

static void on_policy_set(void *ctx, const json_t *answer)
{
    struct pace *p = ctx;
    sim_at(p->run->sim, RUN_SPREAD_NS, on_policy_spread, p, run_answer_is_ok(answer));
}

static void change_policy(struct pace *p)
{
    json_t *definition = choose_policy(p);
    char *text = json_dumps(definition, JSON_COMPACT);
    p->is_changing_policy = true;
    p->is_policy_known = false;
    p->policy_sent_ns = run_now(p->run);
    command(p, world_request("set_policy", "--apply-to=queues", POLICY_NAME, p->sink->name, text, NULL),
            on_policy_set);
    free(text);
    json_decref(definition);
}

static void on_policy_cleared(void *ctx, const json_t *answer)
{
    struct pace *p = ctx;
    const char *cause = json_string_value(json_object_get(answer, "cause"));
    const bool is_gone = run_answer_is_ok(answer) || (cause && strcmp(cause, "not_found") == 0);
    if (is_gone && p->has_timeouts && !p->is_changing_policy) {
        p->has_timeouts = false;
        p->run->disruptions--;
        p->run->disrupted_ns = run_now(p->run);
    }
}

// This is repeated to the end, because a command that has failed may still take effect.
static void let_go(struct pace *p)
{
    p->paused_ns = 0;
    p->is_policy_known = false;
    command(p, world_request("resume_queue", p->sink->name, NULL), NULL);
    command(p, world_request("clear_policy", POLICY_NAME, NULL), on_policy_cleared);
}

static void on_due(struct sim *s, void *arg, uint64_t unused)
{
    (void)unused;
    struct pace *p = arg;
    if (p->run->phase == RUN_CLOSING) {
        return;
    }
    if (p->run->phase != RUN_LOADED) {
        let_go(p);
    } else if (run_chance(p->run, 3) && !p->is_pausing) {
        pause_or_resume(p);
    } else if (run_chance(p->run, 4) && !p->is_changing_policy) {
        change_policy(p);
    } else {
        aim_at_leader(p);
    }
    sim_at(s, run_between(p->run, 100 * SIM_MS, 1500 * SIM_MS), on_due, p, 0);
}

static void begin_load(struct run *run)
{
    run->disruptions += run->pace->has_timeouts;
    sim_at(run->sim, run_between(run, 0, SIM_S), on_due, run->pace, 0);
}

// ---- the workload ----

void workload_pace(struct run *run)
{
    struct sink *sink = topology_sink(&run->topology, NEAR_VHOST, choose_queue_kind(run));
    struct route *route = choose_direct_route(run, NEAR_VHOST, sink->name, sink->kind);
    route_add_sink(route, sink);
    struct pace *p = run->pace = mem_zalloc(sizeof(*p));
    p->run = run;
    p->sink = sink;
    p->of_arguments = (struct rate){run_between(run, 20, 200), 1000};
    p->has_timeouts = run_chance(run, 4);
    p->is_policy_known = true;
    json_object_set_new(sink->arguments, "x-delivery-rate", json_integer((json_int_t)p->of_arguments.count));
    topology_policy(&run->topology, sink->name, "queues", choose_policy(p));
    for (uint64_t left = run_between(run, 1, 3); left > 0; left--) {
        add_client(run, choose_consumer(run, sink, NULL));
    }
    for (uint64_t left = run_between(run, 1, 2); left > 0; left--) {
        struct client_style style = choose_publisher(run, route, NULL);
        style.transient_one_in = 0;  // A crash may forget that such a message was delivered.
        client_create(run, &style);
    }
    // These would replace the policy.
    run->operator_actions &= ~(OPERATOR_POLICY | OPERATOR_REVOKE);
    run->on_load = begin_load;
}
