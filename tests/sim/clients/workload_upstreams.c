// SPDX-License-Identifier: Apache-2.0
// Two upstreams name one broker, so their links share a buffer queue. Deleting one must lose no message.
//
// The downstream queue refuses messages, so they wait in the buffer. The operator deletes the first upstream
// while faults happen. The second one is running by then, or is defined just before, or has a wrong password
// until the end. Then the downstream queue takes messages, and must get as many as were confirmed.
#include "node/base/mem.h"
#include "tests/sim/clients/workload.h"
#include <stdlib.h>

enum { MESSAGES = 5 };
#define RETRY_NS (200 * SIM_MS)

enum step {
    IMPORT,
    DEFINE_FIRST,
    AWAIT_FIRST,
    PUBLISH,
    DEFINE_SECOND,
    DELETE_FIRST,
    REPAIR_SECOND,  // After the faults.
    ACCEPT_MESSAGES,
    COUNT,
    DELETE_SECOND,
    DONE
};

struct upstreams {
    struct world *world;
    struct sim *sim;
    enum step step;
    uint32_t second_node;  // The node that the second upstream names.
    json_int_t published, arrived;
};

static json_t *with_body(const char *verb, const char *vhost_option, json_t *body)
{
    json_t *request = world_request(verb, vhost_option, NULL);
    char *text = json_dumps(body, JSON_COMPACT);
    json_object_set_new(request, "body", json_string(text));
    free(text);
    json_decref(body);
    return request;
}

// The queue deduplicates, so that a repeat cannot make up for a loss.
static json_t *definitions(void)
{
    static const char TEXT[] =
        "{\"vhosts\": [{\"name\": \"far\"}],"
        "\"permissions\": [{\"user\": \"guest\", \"vhost\": \"far\","
        "  \"configure\": \".*\", \"write\": \".*\", \"read\": \".*\"}],"
        "\"queues\": [{\"vhost\": \"/\", \"name\": \"q\","
        "  \"arguments\": {\"x-queue-type\": \"classic\", \"x-deduplication-window\": 3600000}}],"
        "\"bindings\": [{\"vhost\": \"/\", \"source\": \"amq.fanout\", \"destination\": \"q\","
        "  \"destination_type\": \"queue\", \"routing_key\": \"\"}],"
        "\"policies\": [{\"vhost\": \"/\", \"name\": \"full\", \"pattern\": \"^q$\", \"apply-to\": "
        "\"queues\","
        "  \"definition\": {\"max-length\": 0, \"overflow\": \"reject-publish\"}},"
        "  {\"vhost\": \"/\", \"name\": \"federate\", \"pattern\": \"fanout\", \"apply-to\": \"exchanges\","
        "  \"definition\": {\"federation-upstream-set\": \"all\"}}]}";
    return json_loads(TEXT, 0, NULL);
}

static json_t *define(const struct upstreams *u, const char *name, uint32_t node, const char *password)
{
    char value[128];
    snprintf(value, sizeof(value), "{\"uri\": \"amqp://guest:%s@%s/far\", \"reconnect-delay\": 1}", password,
             world_node_host(u->world, node));
    return world_request("set_parameter", "federation-upstream", name, value, NULL);
}

static json_t *message(json_int_t number)
{
    return json_pack("{s:s, s:s, s:s, s:s, s:{s:i, s:o}}", "exchange", "amq.fanout", "routing_key", "",
                     "payload", "m", "payload_encoding", "string", "properties", "delivery_mode", 2,
                     "message_id", json_sprintf("%lld", number));
}

static json_t *request_of(const struct upstreams *u)
{
    switch (u->step) {
    case IMPORT:
        return with_body("import_definitions", NULL, definitions());
    case DEFINE_FIRST:
        return define(u, "first", 1, "guest");
    case AWAIT_FIRST:
        return world_request("list_links", "state", NULL);
    case PUBLISH:
        return with_body("publish_message", "--vhost=far", message(u->published));
    case DEFINE_SECOND:
        return define(u, "second", u->second_node, sim_chance(u->sim, 3) ? "wrong" : "guest");
    case DELETE_FIRST:
        return world_request("clear_parameter", "federation-upstream", "first", NULL);
    case REPAIR_SECOND:
        return define(u, "second", u->second_node, "guest");
    case ACCEPT_MESSAGES:
        return world_request("set_policy", "--apply-to=queues", "full", "^q$", "{\"max-length\": 1000}",
                             NULL);
    case COUNT:
        return world_request("list_queues", "messages", NULL);
    default:
        assert(u->step == DELETE_SECOND);
        return world_request("clear_parameter", "federation-upstream", "second", NULL);
    }
}

static bool ends_step(struct upstreams *u, const json_t *answer)
{
    if (!run_answer_is_ok(answer)) {
        return false;
    }
    const json_t *cell = json_array_get(json_array_get(json_object_get(answer, "rows"), 0), 0);
    if (u->step == AWAIT_FIRST) {
        return json_is_string(cell) && strcmp(json_string_value(cell), "running") == 0;
    }
    if (u->step == PUBLISH) {
        return ++u->published == MESSAGES;
    }
    if (u->step == COUNT) {
        u->arrived = json_integer_value(cell);
        return u->arrived == MESSAGES;
    }
    return true;
}

static void take_step(struct sim *s, void *arg, uint64_t unused);

static void on_answer(void *ctx, const json_t *answer)
{
    struct upstreams *u = ctx;
    if (!ends_step(u, answer)) {
        sim_at(u->sim, RETRY_NS, take_step, u, 0);
        return;
    }
    u->step++;
    if (u->step == REPAIR_SECOND) {
        world_begin_faults(u->world, sim_range(u->sim, 2 * SIM_S, 8 * SIM_S));
    } else if (u->step != DONE) {
        sim_at(u->sim, sim_chance(u->sim, 2) ? 0 : sim_range(u->sim, 0, SIM_S), take_step, u, 0);
    }
}

static void take_step(struct sim *s, void *arg, uint64_t unused)
{
    struct upstreams *u = arg;
    (void)unused;
    sim_log(s, "operator: takes step %d", u->step);
    world_command(u->world, world_any_node(u->world), request_of(u), on_answer, u);
}

static void *create(struct world *w)
{
    struct upstreams *u = mem_alloc(sizeof(*u));
    *u = (struct upstreams){.world = w, .sim = world_sim(w), .second_node = world_any_node(w)};
    return u;
}

static void go_on(void *state)
{
    struct upstreams *u = state;
    take_step(u->sim, u, 0);
}

static bool is_done(void *state, struct buf *why)
{
    const struct upstreams *u = state;
    if (u->step != DONE) {
        buf_printf(why, "%lld of %d messages in a shared buffer have arrived, at step %d", u->arrived,
                   MESSAGES, u->step);
    }
    return u->step == DONE;
}

static void finish(void *state)
{
    world_count(((struct upstreams *)state)->world, "shared_buffers", 1);
}

const struct world_workload workload_upstreams = {.name = "upstreams",
                                                  .create = create,
                                                  .start = go_on,
                                                  .calm = go_on,
                                                  .is_done = is_done,
                                                  .finish = finish,
                                                  .destroy = free};
