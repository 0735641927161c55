// SPDX-License-Identifier: Apache-2.0
// An operator who changes things while clients work. Each command tells the ledger what it may cost.
#include "node/base/mem.h"
#include "tests/sim/clients/run.h"

enum { OPTION_BYTES = 48 };

static void command(struct run *run, json_t *request, world_answer_fn *done, void *ctx)
{
    world_count(run->world, "operator_actions", 1);
    world_command(run->world, world_any_node(run->world), request, done, ctx);
}

static json_t *queue_request(const char *verb, const struct sink *sink, const char *argument)
{
    char vhost[OPTION_BYTES];
    snprintf(vhost, sizeof(vhost), "--vhost=%s", sink->vhost);
    return world_request(verb, vhost, sink->name, argument, NULL);
}

static void on_disruption_ended(void *ctx, const json_t *answer)
{
    (void)answer;
    struct run *run = ctx;
    run->disruptions--;
    run->disrupted_ns = run_now(run);
}

// Runs a command that ends connections or consumers.
static void disrupt(struct run *run, json_t *request)
{
    run->disruptions++;
    command(run, request, on_disruption_ended, run);
}

// ---- purging and deleting ----

static void on_purged(void *ctx, const json_t *answer)
{
    ledger_end_removal(ctx, run_answer_is_ok(answer) ? 0 : RUN_UNKNOWN_OUTCOME_NS);
}

static void purge(struct run *run, struct sink *sink)
{
    struct removal *r = ledger_begin_removal(&run->ledger, sink);
    if (r && run_chance(run, 8)) {
        command(run, queue_request("purge_queue", sink, NULL), on_purged, r);
    } else if (r) {
        operator_purge_and_count(r);
    }
}

static void on_put_back(void *ctx, const json_t *answer)
{
    struct run *run = ctx;
    run->is_still_removed |= !run_answer_is_ok(answer);
    on_disruption_ended(run, answer);
}

static void end_deletion(struct run *run)
{
    if (run->deletion) {
        ledger_end_removal(run->deletion, RUN_SPREAD_NS);
        run->deletion = NULL;
    }
}

static void on_declared_again(void *ctx, const json_t *answer)
{
    struct run *run = ctx;
    on_put_back(run, answer);
    if (!run->is_still_removed) {
        end_deletion(run);
    }
}

static void on_deleted(void *ctx, const json_t *answer)
{
    struct run *run = ctx;
    run->is_still_removed |= !run_answer_is_ok(answer);
    run_import(run, on_declared_again, run);
}

static void delete_and_declare(struct run *run, struct sink *sink)
{
    if (run->deletion || run->revoked_user) {
        return;
    }
    run->deletion = ledger_begin_removal(&run->ledger, sink);
    if (run->deletion) {
        run->needs_import = true;
        run->disruptions++;
        command(run, queue_request("delete_queue", sink, NULL), on_deleted, run);
    }
}

// ---- permissions ----

static void on_grant_due(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    struct run *run = arg;
    run->revoked_ns = 0;
    run_import(run, on_put_back, run);
}

static void on_revoked(void *ctx, const json_t *answer)
{
    struct run *run = ctx;
    run->revoked_ns = run_answer_is_ok(answer) ? run_now(run) : 0;
    run->is_still_removed |= !run_answer_is_ok(answer);
    sim_at(run->sim, run_between(run, SIM_S, 3 * SIM_S), on_grant_due, run, 0);
}

// It happens at most once, and never beside another import, which would give the permissions back.
static void revoke(struct run *run)
{
    if (run->needs_import) {
        return;
    }
    run->needs_import = true;
    run->revoked_user = run_chance(run, 2) ? USER_READER : USER_WRITER;
    run->disruptions++;
    command(run, world_request("set_permissions", run->revoked_user, "^$", "^$", "^$", NULL), on_revoked,
            run);
}

bool operator_has_revoked(const struct run *run, const char *user, const char *vhost, uint64_t since_ns)
{
    const uint64_t fault_ns = world_last_fault_ns(run->world, RUN_FAILURES, 0);
    return run->revoked_ns != 0 && run->revoked_ns + RUN_SPREAD_NS < since_ns &&
           (fault_ns == 0 || fault_ns + RUN_RECOVERY_NS < run->revoked_ns) &&
           strcmp(user, run->revoked_user) == 0 && strcmp(vhost, NEAR_VHOST) == 0;
}

// ---- putting things back ----

static void on_restored(void *ctx, const json_t *answer)
{
    struct run *run = ctx;
    run->commands_count--;
    if (!run_answer_is_ok(answer)) {
        return;
    }
    end_deletion(run);
    run->needs_import = run->is_still_removed = false;
}

// A removal that has timed out may overtake the import after it. So there is another import at the end.
void operator_tick(struct run *run)
{
    if (run->is_still_removed) {
        run->disrupted_ns = run_now(run);
    }
    const bool has_recovered =
        world_last_fault_ns(run->world, RUN_FAILURES, 0) + RUN_RECOVERY_NS < run_now(run);
    if (run->needs_import && run->phase == RUN_RECOVERING && has_recovered && run->disruptions == 0 &&
        run->commands_count == 0) {
        run->commands_count++;
        run_import(run, on_restored, run);
    }
}

// ---- commands that must cost nothing ----

static void change_policy(struct run *run)
{
    static const char *const DEFINITIONS[] = {
        "{\"max-length\": 100000}",
        "{\"message-ttl\": 86400000}",
        "{\"max-length-bytes\": 1000000000, \"expires\": 86400000}",
        "{\"keep-for\": \"1h\"}",
    };
    const uint32_t count = sizeof(DEFINITIONS) / sizeof(DEFINITIONS[0]);
    const uint32_t choice = run_pick(run, count + 2);
    if (choice < count) {
        for (uint32_t i = 0; i < run->topology.sinks_count && strstr(DEFINITIONS[choice], "max-length");
             i++) {
            ledger_note_bound(&run->topology.sinks[i]);
        }
        command(run,
                world_request("set_policy", "--apply-to=queues", "changing", "^(quorum|classic|raft|mqtt)",
                              DEFINITIONS[choice], NULL),
                NULL, NULL);
    } else if (choice == count) {
        command(run,
                world_request("set_policy", "--apply-to=classic_queues", "changing", "^classic",
                              "{\"consensus-engine\": \"raft\"}", NULL),
                NULL, NULL);
    } else {
        command(run, world_request("clear_policy", "--accept-loss=true", "changing", NULL), NULL, NULL);
    }
}

static void on_updated(void *ctx, const json_t *answer)
{
    struct run *run = ctx;
    world_count(run->world, "queue_updates", run_answer_is_ok(answer));
}

// No limit is ever reached, and an argument that the workload has chosen stays. Imports go on declaring the
// queue with its first arguments.
static void update_queue(struct run *run, struct sink *sink)
{
    static const struct {
        const char *name, *value;
    } ARGUMENTS[] = {{"x-max-length-bytes", "1000000000"},
                     {"x-max-length", "100000"},
                     {"x-message-ttl", "86400000"},
                     {"x-expires", "86400000"}};
    const uint32_t count = sink->kind == SINK_STREAM ? 1 : sizeof(ARGUMENTS) / sizeof(ARGUMENTS[0]);
    const uint32_t choice = run_pick(run, count);
    if (json_object_get(sink->arguments, ARGUMENTS[choice].name)) {
        return;
    }
    char option[OPTION_BYTES];
    if (run_chance(run, 3)) {
        snprintf(option, sizeof(option), "--unset=%s", ARGUMENTS[choice].name);
    } else {
        snprintf(option, sizeof(option), "--set=%s=%s", ARGUMENTS[choice].name, ARGUMENTS[choice].value);
        if (strstr(option, "max-length")) {
            ledger_note_bound(sink);
        }
    }
    json_t *request = queue_request("update_queue", sink, option);
    json_object_set_new(json_object_get(request, "options"), "accept-loss", json_string("true"));
    command(run, request, on_updated, run);
    run_aim_fault(run, world_queue_leader(run->world, sink->vhost, sink->name), 3, 100 * SIM_MS);
}

static void transfer(struct run *run, const struct sink *sink)
{
    const char *node = world_node_name(run->world, world_any_node(run->world));
    const bool is_classic = sink->kind == SINK_CLASSIC || sink->kind == SINK_CLASSIC_ON_RAFT;
    command(run, queue_request(is_classic ? "move_queue" : "transfer_leadership", sink, node), NULL, NULL);
}

// ---- links ----

static uint32_t node_named(const struct run *run, const char *name)
{
    for (uint32_t node = 1; name && node <= world_nodes_count(run->world); node++) {
        if (strcmp(name, world_node_name(run->world, node)) == 0) {
            return node;
        }
    }
    return 0;
}

// The rows have the link's name or id, and its node. A link is most exposed while it starts.
static void restart_link(struct run *run, const char *verb, const json_t *answer)
{
    const json_t *rows = json_object_get(answer, "rows");
    if (json_array_size(rows) == 0 || run->phase != RUN_LOADED) {
        return;
    }
    const json_t *row = json_array_get(rows, run_pick(run, (uint32_t)json_array_size(rows)));
    const char *name = json_string_value(json_array_get(row, 0));
    if (name) {
        disrupt(run, world_request(verb, name, NULL));
        run_aim_fault(run, node_named(run, json_string_value(json_array_get(row, 1))), 2, 100 * SIM_MS);
    }
}

static void on_shovels_listed(void *ctx, const json_t *answer)
{
    restart_link(ctx, "restart_shovel", answer);
}

static void on_federation_listed(void *ctx, const json_t *answer)
{
    restart_link(ctx, "restart_federation_link", answer);
}

void operator_restart_links(struct run *run)
{
    command(run, world_request("shovel_status", "name", "node", NULL), on_shovels_listed, run);
    command(run, world_request("federation_status", "id", "node", NULL), on_federation_listed, run);
}

// ---- choosing ----

static void act(struct run *run, enum operator_action action, struct sink *sink)
{
    const bool is_queue = sink_has_queue(sink) && sink->kind != SINK_STREAM;
    if (action == OPERATOR_PURGE && is_queue) {
        purge(run, sink);
    } else if (action == OPERATOR_DELETE && is_queue) {
        delete_and_declare(run, sink);
    } else if (action == OPERATOR_REVOKE) {
        revoke(run);
    } else if (action == OPERATOR_POLICY && sink_has_queue(sink) && run_chance(run, 2)) {
        update_queue(run, sink);
    } else if (action == OPERATOR_POLICY) {
        change_policy(run);
    } else if (action == OPERATOR_CLOSE) {
        disrupt(run, world_request("close_all_connections", "the operator has spoken", NULL));
    } else if (action == OPERATOR_TRANSFER && sink_has_queue(sink)) {
        transfer(run, sink);
    } else if (action == OPERATOR_RESTART_LINK && run->topology.links_count > 0) {
        operator_restart_links(run);
    }
}

static void on_due(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    struct run *run = arg;
    if (run->phase == RUN_LOADED) {
        const uint32_t action = run_pick_bit(run, run->operator_actions);
        struct sink *sink = &run->topology.sinks[run_pick(run, run->topology.sinks_count)];
        act(run, (enum operator_action)action, sink);
        operator_start(run);
    }
}

void operator_start(struct run *run)
{
    if (run->operator_actions != 0) {
        const uint64_t most_ns =
            sim_theme_command(&run->sim->theme, WORLD_OPERATORS_ACTIONS, run->load_ns / 2);
        sim_at(run->sim, run_between(run, 0, most_ns), on_due, run, 0);
    }
}
