// SPDX-License-Identifier: Apache-2.0
// Two vhosts whose compatibility an operator changes under faults, while consumers requeue and dead-letter.
// Policies with ha-mode come and go too. None of that excuses anything in the ledger.
//
// Afterwards each vhost's queues must behave as the vhost is listed. A quorum queue shows that by the message
// that it delivers after a requeue.
#include "node/base/mem.h"
#include "tests/sim/clients/workload.h"
#include <stdlib.h>

#define PROBE_QUEUE "probe"
#define QUIET_NS (RUN_RECOVERY_NS + 10 * SIM_S)  // By then, a change that has timed out cannot take effect.

static const char *const VHOSTS[] = {NEAR_VHOST, FAR_VHOST};

// The probe publishes a message for each profile, in this order, and requeues the first. Only 4 puts that
// back in front, and only 3 ignores priorities. So the next message has the name of the queue's profile.
enum { PROFILES = 3 };
static const struct profile {
    const char *name;
    int priority;
    const char *figure;
} PROBES[PROFILES] = {
    {"4", 9, "vhosts_of_version_4"}, {"3", 1, "vhosts_of_version_3"}, {"4.2", 9, "vhosts_of_version_4_2"}};

enum probe_step {
    PROBE_LIST,
    PROBE_PURGE,
    PROBE_PUBLISH,
    PROBE_REQUEUE = PROBE_PUBLISH + PROFILES,
    PROBE_GET
};

struct vhost_probe {
    uint32_t vhost;  // A position in VHOSTS.
    enum probe_step step;
    const struct profile *listed;
};

// ---- the check ----

static json_t *with_body(const char *verb, const char *vhost, json_t *body)
{
    json_t *request = world_request(verb, vhost, NULL);
    char *text = json_dumps(body, JSON_COMPACT);
    json_object_set_new(request, "body", json_string(text));
    free(text);
    json_decref(body);
    return request;
}

static json_t *probe_request(const struct vhost_probe *p)
{
    const char *vhost = p->vhost == 0 ? "--vhost=" NEAR_VHOST : "--vhost=" FAR_VHOST;
    switch (p->step) {
    case PROBE_LIST:
        return world_request("list_vhosts", "name", "compatibility", NULL);
    case PROBE_PURGE:
        return world_request("purge_queue", vhost, PROBE_QUEUE, NULL);
    case PROBE_REQUEUE:
    case PROBE_GET:
        return with_body("get_messages", vhost,
                         json_pack("{s:s, s:i, s:s, s:s}", "queue", PROBE_QUEUE, "count",
                                   p->step == PROBE_GET ? PROFILES : 1, "ackmode",
                                   p->step == PROBE_GET ? "ack_requeue_false" : "reject_requeue_true",
                                   "encoding", "auto"));
    default:
        return with_body("publish_message", vhost,
                         json_pack("{s:s, s:s, s:{s:i}, s:s, s:s}", "exchange", "", "routing_key",
                                   PROBE_QUEUE, "properties", "priority",
                                   PROBES[p->step - PROBE_PUBLISH].priority, "payload",
                                   PROBES[p->step - PROBE_PUBLISH].name, "payload_encoding", "string"));
    }
}

static const struct profile *profile_of(const json_t *number)
{
    const struct profile *found = PROBES;
    while (strtod(found->name, NULL) != json_number_value(number)) {
        found++;
        assert(found < PROBES + PROFILES);
    }
    return found;
}

static void read_listing(struct vhost_probe *p, const json_t *rows)
{
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const json_t *row = json_array_get(rows, i);
        if (strcmp(json_string_value(json_array_get(row, 0)), VHOSTS[p->vhost]) == 0) {
            p->listed = profile_of(json_array_get(row, 1));
        }
    }
}

static void check_order(struct run *run, const json_t *messages)
{
    const struct vhost_probe *p = run->vhost_probe;
    const char *first = json_string_value(json_object_get(json_array_get(messages, 0), "payload"));
    if (!first || strcmp(first, p->listed->name) != 0) {
        sim_violation(run->sim, "vhost '%s' is listed with compatibility %s, but its queue behaves like %s",
                      VHOSTS[p->vhost], p->listed->name, first ? first : "none");
    }
    world_count(run->world, p->listed->figure, 1);
}

static void on_probe_due(struct sim *s, void *arg, uint64_t unused);

static void on_probe_answer(void *ctx, const json_t *answer)
{
    struct run *run = ctx;
    struct vhost_probe *p = run->vhost_probe;
    if (!run_answer_is_ok(answer)) {
        p->step = PROBE_LIST;
    } else if (p->step == PROBE_GET) {
        check_order(run, json_object_get(answer, "object"));
        *p = (struct vhost_probe){.vhost = p->vhost + 1};
    } else if (p->step++ == PROBE_LIST) {
        read_listing(p, json_object_get(answer, "rows"));
    }
    if (p->vhost < 2) {
        sim_at(run->sim, RUN_TICK_NS, on_probe_due, run, 0);
    } else {
        run->commands_count--;
    }
}

static void on_probe_due(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    struct run *run = arg;
    world_command(run->world, world_any_node(run->world), probe_request(run->vhost_probe), on_probe_answer,
                  run);
}

// ---- the changes ----

static json_t *choose_change(struct run *run)
{
    static const char *const SETTINGS[] = {"--compatibility=3", "--compatibility=4", "--compatibility=4.2",
                                           "--compatibility=default"};
    static const char *const MIRRORS[] = {
        "{\"ha-mode\": \"all\"}",
        "{\"ha-mode\": \"exactly\", \"ha-params\": 1}",
        "{\"ha-mode\": \"exactly\", \"ha-params\": 2}",
        "{\"ha-mode\": \"nodes\", \"ha-params\": [\"rabbit@n2\"]}",
    };
    if (run_chance(run, 4)) {
        return world_request("set_policy", "--priority=2", "mirrors", "^classic", MIRRORS[run_pick(run, 4)],
                             NULL);
    }
    const char *vhost = VHOSTS[run_pick(run, 2)];
    return world_request("update_vhost_metadata", vhost, SETTINGS[run_pick(run, 4)], NULL);
}

static void on_change_due(struct sim *s, void *arg, uint64_t unused)
{
    (void)unused;
    struct run *run = arg;
    if (run->phase != RUN_LOADED) {
        sim_at(s, QUIET_NS, on_probe_due, run, 0);
        return;
    }
    const uint32_t node = world_any_node(run->world);
    world_command(run->world, node, choose_change(run), NULL, NULL);
    run_aim_fault(run, world_any_node(run->world), 4, 20 * SIM_MS);
    sim_at(s, run_between(run, 0, run->load_ns / 4), on_change_due, run, 0);
}

static void on_load(struct run *run)
{
    run->commands_count++;  // The run waits for the check.
    sim_at(run->sim, 0, on_change_due, run, 0);
}

// ---- the topology ----

static void add_flow(struct run *run, const char *vhost, enum sink_kind kind)
{
    struct sink *sink = topology_sink(&run->topology, vhost, kind);
    struct route *route = choose_direct_route(run, vhost, sink->name, kind);
    route_add_sink(route, sink);
    if (run_chance(run, 4)) {
        workload_add_dead_letters(run, sink);
    }
    struct client_style style = choose_consumer(run, sink, NULL);
    if (!style.is_auto_ack) {
        style.outcomes |= 1u << OUTCOME_REQUEUE | (sink->dead_letters ? 1u << OUTCOME_DISCARD : 0);
    }
    client_create(run, &style);
    add_client(run, choose_publisher(run, route, NULL));
}

void workload_compatibility(struct run *run)
{
    world_configure(run->world, "warren.compatibility = %s", PROBES[run_pick(run, PROFILES)].name);
    run->vhost_probe = mem_zalloc(sizeof(*run->vhost_probe));
    run->on_load = on_load;
    run->operator_actions &= ~(uint32_t)OPERATOR_REVOKE;
    topology_queue(&run->topology, NEAR_VHOST, PROBE_QUEUE, SINK_QUORUM);
    topology_queue(&run->topology, FAR_VHOST, PROBE_QUEUE, SINK_QUORUM);
    add_flow(run, NEAR_VHOST, run_chance(run, 2) ? SINK_CLASSIC : SINK_QUORUM);
    add_flow(run, FAR_VHOST, SINK_QUORUM);
}
