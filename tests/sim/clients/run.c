// SPDX-License-Identifier: Apache-2.0
// The phases of a run. One timer drives them, and the heartbeats and deadlines of all clients.
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "tests/sim/clients/client.h"
#include <stdlib.h>

#define SET_UP_NS (60 * SIM_S)
enum { DEFAULT_REPLICAS = 3 };

struct run *run_create(struct world *w)
{
    struct run *run = mem_zalloc(sizeof(*run));
    run->world = w;
    run->sim = world_sim(w);
    run->ledger.run = run;
    run->body_bytes_max = 200;
    topology_init(&run->topology);
    return run;
}

void run_destroy(void *state)
{
    struct run *run = state;
    for (uint32_t i = 0; i < run->clients_count; i++) {
        client_destroy(run->clients[i]);
    }
    ledger_deinit(&run->ledger);
    topology_deinit(&run->topology);
    buf_deinit(&run->backlog);
    free(run->pace);
    free(run->quotas);
    free(run->vhost_probe);
    free(run);
}

static void move(struct run *run, enum run_phase next)
{
    static const char *const NAMES[] = {"importing", "subscribing", "loaded", "recovering",
                                        "probing",   "draining",    "closing"};
    assert(next == run->phase + 1);
    sim_log(run->sim, "clients: %s", NAMES[next]);
    run->phase = next;
    for (uint32_t i = 0; i < run->clients_count; i++) {
        client_enter_phase(run->clients[i]);
    }
}

static bool all_clients(const struct run *run, bool (*holds)(const struct client *, struct buf *),
                        struct buf *why)
{
    for (uint32_t i = 0; i < run->clients_count; i++) {
        if (!holds(run->clients[i], why)) {
            return false;
        }
    }
    return true;
}

// ---- commands ----

bool run_answer_is_ok(const json_t *answer)
{
    return answer && json_integer_value(json_object_get(answer, "exit")) == 0;
}

static const char *cell_text(const json_t *row, size_t column)
{
    const char *text = json_string_value(json_array_get(row, column));
    return text ? text : "";
}

void run_import(struct run *run, world_answer_fn *done, void *ctx)
{
    json_t *request = world_request("import_definitions", NULL);
    char *text = json_dumps(run->topology.definitions, JSON_COMPACT);
    sim_log(run->sim, "operator: imports %s", text);
    json_object_set_new(request, "body", json_string(text));
    free(text);
    world_command(run->world, world_any_node(run->world), request, done, ctx);
}

static void on_limit_removed(void *ctx, const json_t *answer)
{
    struct run *run = ctx;
    if (run_answer_is_ok(answer)) {
        world_count(run->world, "queue_updates", 1);
        run->ready_ns = run_now(run);
    } else {
        sim_violation(run->sim, "the limit of %s cannot be removed", run->updated_sink->name);
    }
}

static void on_imported(void *ctx, const json_t *answer)
{
    struct run *run = ctx;
    if (!run_answer_is_ok(answer) || json_array_size(json_object_get(answer, "warnings")) > 0) {
        char *text = json_dumps(answer, JSON_COMPACT);
        sim_violation(run->sim, "the definitions are not imported: %s", text ? text : "no answer");
        free(text);
        return;
    }
    if (run->updated_sink) {
        world_command(run->world, world_any_node(run->world),
                      world_request("update_queue", run->updated_sink->name, "--unset=x-max-length", NULL),
                      on_limit_removed, run);
    } else {
        run->ready_ns = run_now(run);
    }
}

static void on_links_listed(void *ctx, const json_t *answer)
{
    struct run *run = ctx;
    const json_t *rows = json_object_get(answer, "rows");
    run->commands_count--;
    run->links_running = 0;
    for (size_t i = 0; i < json_array_size(rows); i++) {
        run->links_running += strcmp(cell_text(json_array_get(rows, i), 0), "running") == 0;
    }
}

static bool lacks_a_replica(const struct run *run, const json_t *row)
{
    return strcmp(cell_text(row, 1), "classic") != 0 &&
           json_array_size(json_array_get(row, 3)) < min_u32(world_nodes_count(run->world), DEFAULT_REPLICAS);
}

static void on_queues_listed(void *ctx, const json_t *answer)
{
    struct run *run = ctx;
    const json_t *rows = json_object_get(answer, "rows");
    run->commands_count--;
    run->backlog.len = 0;
    if (!run_answer_is_ok(answer)) {
        buf_printf(&run->backlog, "the queues cannot be listed");
    }
    for (size_t i = 0; i < json_array_size(rows) && run->backlog.len == 0; i++) {
        const json_t *row = json_array_get(rows, i), *count = json_array_get(row, 2);
        if (strcmp(cell_text(row, 1), "stream") != 0 &&
            (!json_is_integer(count) || json_integer_value(count))) {
            buf_printf(&run->backlog, "queue '%s' is down or keeps %d messages", cell_text(row, 0),
                       (int)json_integer_value(count));
        } else if (world_has_lost_data(run->world) && lacks_a_replica(run, row)) {
            buf_printf(&run->backlog, "queue '%s' has not got its lost replica back", cell_text(row, 0));
        }
    }
    run->listings_left -= run->backlog.len == 0;
}

static void ask(struct run *run, json_t *request, world_answer_fn *done)
{
    run->commands_count++;
    world_command(run->world, world_any_node(run->world), request, done, run);
}

static bool are_links_running(struct run *run, struct buf *why)
{
    if (run->links_running == run->topology.links_count) {
        return true;
    }
    buf_printf(why, "only %u of %u links are running", run->links_running, run->topology.links_count);
    if (run->commands_count == 0) {
        ask(run, world_request("list_links", "state", NULL), on_links_listed);
    }
    return false;
}

static void on_link_removed(void *ctx, const json_t *answer)
{
    struct run *run = ctx;
    run->commands_count--;
    if (!run_answer_is_ok(answer)) {
        sim_violation(run->sim, "a link cannot be removed");
    }
}

// A link is a client too, and must give its memory back.
static void remove_links(struct run *run)
{
    const json_t *parameters = json_object_get(run->topology.definitions, "parameters");
    for (size_t i = 0; i < json_array_size(parameters); i++) {
        const json_t *p = json_array_get(parameters, i);
        ask(run,
            world_request("clear_parameter", json_string_value(json_object_get(p, "component")),
                          json_string_value(json_object_get(p, "name")), NULL),
            on_link_removed);
    }
}

// ---- phases ----

static void advance_set_up(struct run *run, struct buf *why)
{
    const bool has_spread = run->ready_ns != 0 && run_now(run) > run->ready_ns + RUN_SPREAD_NS;
    if (run->phase == RUN_IMPORTING) {
        buf_printf(why, "the import is not answered");
        if (has_spread) {
            move(run, RUN_SUBSCRIBING);
        }
    } else if (!are_links_running(run, why) || !all_clients(run, client_is_subscribed, why)) {
        run->ready_ns = run_now(run);
    } else if (has_spread && !ledger_has_excuses(&run->ledger)) {
        world_begin_faults(run->world, run->load_ns);
        move(run, RUN_LOADED);
        operator_start(run);
        if (run->breaks_link) {
            run_break_link_soon(run);
        }
        if (run->on_load) {
            run->on_load(run);
        }
    }
}

static bool has_recovered(struct run *run, struct buf *why)
{
    if (!run_is_steady_since(run, run_now(run)) || run->needs_import) {
        buf_printf(why, "a fault or an operator's command has not ended");
        return false;
    }
    if (!are_links_running(run, why) || !all_clients(run, client_is_at_rest, why)) {
        return false;
    }
    if (ledger_has_excuses(&run->ledger)) {
        buf_printf(why, "a consumer or an operator may still lose messages");
        return false;
    }
    return true;
}

// What a client has sent before it closed a socket may fill a quota again, so the consumers must stay for it.
static bool have_sockets_closed(struct run *run, struct buf *why)
{
    if (world_has_closing_sockets(run->world)) {
        buf_printf(why, "a node has not read what a client sent before it closed its socket");
        return false;
    }
    return true;
}

static bool are_queues_empty(struct run *run, struct buf *why)
{
    if (run->listings_left == 0) {
        return true;
    }
    buf_span_bytes(why, run->backlog.len > 0 ? buf_span(&run->backlog) : span_str("no listing of queues"));
    if (run->commands_count == 0) {
        // Messages flow from the far vhost to the near one, so it is asked first.
        const char *vhost = run->listings_left == 2 ? "--vhost=" FAR_VHOST : "--vhost=" NEAR_VHOST;
        ask(run, world_request("list_queues", vhost, "name", "type", "messages", "online", NULL),
            on_queues_listed);
    }
    return false;
}

// Goes on to the next phase if it can, and otherwise says what it waits for.
static void advance_ending(struct run *run, struct buf *why)
{
    if (run->phase == RUN_RECOVERING && has_recovered(run, why)) {
        move(run, RUN_PROBING);
    } else if (run->phase == RUN_PROBING && ledger_is_complete(&run->ledger, why) &&
               all_clients(run, client_is_at_rest, why) && have_sockets_closed(run, why)) {
        run->listings_left = run->topology.has_far_vhost ? 2 : 1;
        move(run, RUN_DRAINING);
    } else if (run->phase == RUN_DRAINING && are_queues_empty(run, why) &&
               ledger_list_kept(&run->ledger, why) && all_clients(run, client_is_at_rest, why)) {
        move(run, RUN_CLOSING);
        remove_links(run);
    }
}

static void on_tick(struct sim *s, void *arg, uint64_t started_ns)
{
    struct run *run = arg;
    ledger_tick(&run->ledger);
    operator_tick(run);
    for (uint32_t i = 0; i < run->clients_count; i++) {
        client_tick(run->clients[i]);
    }
    if (run->phase < RUN_LOADED) {
        struct buf why = {0};
        advance_set_up(run, &why);
        if (s->now > started_ns + SET_UP_NS) {
            sim_violation(s, "the workload does not start: %.*s", (int)why.len, (const char *)why.ptr);
        }
        buf_deinit(&why);
    }
    sim_at(s, RUN_TICK_NS, on_tick, run, started_ns);
}

void run_start(void *state)
{
    struct run *run = state;
    run_import(run, on_imported, run);
    sim_at(run->sim, RUN_TICK_NS, on_tick, run, run_now(run));
}

void run_calm(void *state)
{
    struct run *run = state;
    run->links_running = 0;
    move(run, RUN_RECOVERING);
}

bool run_is_done(void *state, struct buf *why)
{
    struct run *run = state;
    advance_ending(run, why);
    return run->phase == RUN_CLOSING && all_clients(run, client_has_left, why) && run->commands_count == 0;
}

void run_finish(void *state)
{
    struct run *run = state;
    struct buf why = {0};
    if (!ledger_is_complete(&run->ledger, &why)) {
        sim_violation(run->sim, "%.*s", (int)why.len, (const char *)why.ptr);
    }
    buf_deinit(&why);
}
