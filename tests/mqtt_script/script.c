// SPDX-License-Identifier: Apache-2.0
#include "tests/mqtt_script/script.h"
#include "node/base/env.h"
#include <stdio.h>

enum { RANDOM_STEPS = 90 };

static const char *const TOPICS[SCRIPT_TOPICS] = {"a", "a/b", "a/c", "a/b/c", "a.b", "/b", "b/"};
// The matches are written out, so that they do not depend on the broker's own code. Position i is topic i.
static const struct {
    const char *text, *matches;
} FILTERS[SCRIPT_FILTERS] = {
    {"#", "xxxxxxx"},   {"a", "x------"},     {"a/b", "-x-----"}, {"a/+", "-xx----"},
    {"a/#", "xxxx---"}, {"+", "x---x--"},     {"+/b", "-x---x-"}, {"+/+", "-xx--xx"},
    {"a.b", "----x--"}, {"+/+/c", "---x---"}, {"a/#", "xxxx---"},
};

struct script_name script_client_id(const struct script *s, uint32_t client)
{
    struct script_name name;
    snprintf(name.text, sizeof(name.text), "s%lu-c%u", s->seed, client);
    return name;
}

struct script_name script_topic(const struct script *s, uint32_t topic)
{
    struct script_name name;
    snprintf(name.text, sizeof(name.text), "s%lu/%s", s->seed, TOPICS[topic]);
    return name;
}

struct script_name script_filter(const struct script *s, uint32_t filter)
{
    struct script_name name;
    snprintf(name.text, sizeof(name.text), "%ss%lu/%s", filter == SCRIPT_FILTER_SHARED ? "$share/g/" : "",
             s->seed, FILTERS[filter].text);
    return name;
}

bool script_filter_matches(uint32_t filter, uint32_t topic)
{
    return FILTERS[filter].matches[topic] == 'x';
}

void script_put_properties(const struct script *s, uint32_t message, struct buf *to)
{
    const struct mqtt_property properties[] = {
        {.id = MQTT_PAYLOAD_FORMAT, .number = 1},
        {.id = MQTT_CONTENT_TYPE, .bytes = span_str("text/plain")},
        {.id = MQTT_RESPONSE_TOPIC, .bytes = span_str("reply/to.me")},
        {.id = MQTT_CORRELATION_DATA, .bytes = span_of("\0\xFF", 2)},
        {.id = MQTT_USER_PROPERTY, .bytes = span_str("k"), .value = span_str("2")},
        {.id = MQTT_USER_PROPERTY, .bytes = span_str("k"), .value = span_str("1")},
    };
    for (size_t i = 0; s->messages[message].has_properties && i < sizeof(properties) / sizeof(*properties);
         i++) {
        mqtt_property_put(to, &properties[i]);
    }
}

void script_describe(const struct script *s, const struct step *step, struct buf *to)
{
    static const char *const KINDS[] = {"connects",   "disconnects",  "drops",
                                        "subscribes", "unsubscribes", "publishes"};
    buf_printf(to, "c%u (version %u) %s", step->client, s->versions[step->client], KINDS[step->kind]);
    if (step->kind == STEP_CONNECT) {
        buf_printf(to, " node=%u clean=%d persistent=%d receive_max=%u", step->node + 1, step->is_clean,
                   step->is_persistent, step->receive_max);
    } else if (step->kind == STEP_SUBSCRIBE || step->kind == STEP_UNSUBSCRIBE) {
        buf_printf(to, " %s options=0x%02X id=%u", script_filter(s, step->filter).text, step->options,
                   step->subscription_id);
    }
    for (uint32_t n = step->message; n < step->message + step->messages_count; n++) {
        const struct script_message *m = &s->messages[n];
        buf_printf(to, " [%s%u%s %s qos=%u retain=%d]", m->is_will ? "will " : "", n,
                   m->is_empty ? " empty" : "", script_topic(s, m->topic).text, m->qos, m->is_retained);
    }
    buf_printf(to, "%s%s%s", step->keeps_will ? " and keeps its will" : "",
               step->stops_acknowledging ? " and stops acknowledging" : "",
               step->is_interrupted ? " and is interrupted" : "");
}

// ---- generating ----

struct generator {
    struct script *script;
    struct rng rng;
    struct {
        bool is_connected, is_persistent, is_holding;
        uint32_t will;
        uint8_t last_filter;
        // Mosquitto 2.0.11 keeps these two options when a subscription is replaced, so they never change.
        uint8_t fixed_options[SCRIPT_FILTERS];
    } clients[SCRIPT_CLIENTS];
};

static uint8_t pick(struct generator *g, uint32_t count)
{
    return (uint8_t)rng_below(&g->rng, count);
}

static bool chance(struct generator *g, uint32_t one_in)
{
    return pick(g, one_in) == 0;
}

static bool is_5(const struct generator *g, uint32_t client)
{
    return g->script->versions[client] == MQTT_5;
}

static struct step *add_step(struct generator *g, enum step_kind kind, uint32_t client)
{
    struct script *s = g->script;
    assert(s->steps_count < SCRIPT_STEPS_MAX);
    struct step *step = &s->steps[s->steps_count++];
    *step = (struct step){.kind = kind,
                          .client = (uint8_t)client,
                          .node = pick(g, 3),
                          .message = s->steps_count * SCRIPT_BURST_MAX};
    if (kind == STEP_DISCONNECT || kind == STEP_DROP) {
        g->clients[client].is_connected = false;
    }
    return step;
}

static struct script_message *add_message(struct generator *g, struct step *step)
{
    struct script_message *m = &g->script->messages[step->message + step->messages_count++];
    m->client = step->client;
    m->topic = pick(g, SCRIPT_TOPICS);
    m->qos = pick(g, 3);
    m->is_retained = chance(g, 3);
    m->has_properties = is_5(g, step->client) && chance(g, 3);
    m->is_will = step->kind == STEP_CONNECT;
    return m;
}

static struct step *add_connect(struct generator *g, uint32_t client, bool is_clean, bool is_persistent)
{
    // Whether a take-over that resumes the session publishes the will is open. That must not decide what is
    // retained.
    if (g->clients[client].is_connected && g->clients[client].is_persistent && !is_clean &&
        g->script->messages[g->clients[client].will].is_retained) {
        add_step(g, STEP_DROP, client);
    }
    struct step *step = add_step(g, STEP_CONNECT, client);
    step->is_clean = is_clean;
    step->is_persistent = is_5(g, client) ? is_persistent : !is_clean;
    g->clients[client].is_connected = true;
    g->clients[client].is_persistent = step->is_persistent;
    g->clients[client].is_holding = false;
    g->clients[client].will = 0;
    return step;
}

static void add_random_connect(struct generator *g, uint32_t client)
{
    const bool is_clean = chance(g, 4), is_persistent = !chance(g, 4);
    struct step *step = add_connect(g, client, is_clean, is_persistent);
    step->receive_max = is_5(g, client) && chance(g, 3) ? 1 + pick(g, 3) : 0;
    if (chance(g, 2)) {
        add_message(g, step);
        g->clients[client].will = step->message;
    }
}

static void add_subscribe(struct generator *g, uint32_t client)
{
    struct step *step = add_step(g, STEP_SUBSCRIBE, client);
    step->filter = chance(g, 4) ? g->clients[client].last_filter : pick(g, SCRIPT_FILTER_SHARED);
    g->clients[client].last_filter = step->filter;
    step->options = pick(g, 3);
    if (is_5(g, client)) {
        step->options |= g->clients[client].fixed_options[step->filter];
        if (chance(g, 3)) {
            step->options |= (uint8_t)(MQTT_OPTION_RETAINED_IF_NEW << pick(g, 2));
        }
        step->subscription_id = chance(g, 2) ? 1 + pick(g, 100) : 0;
    }
    step->stops_acknowledging =
        g->clients[client].is_holding || (g->clients[client].is_persistent && chance(g, 4));
    g->clients[client].is_holding = step->stops_acknowledging;
}

static void add_publish(struct generator *g, uint32_t client)
{
    struct step *step = add_step(g, STEP_PUBLISH, client);
    struct script_message *first = add_message(g, step);
    step->is_interrupted = g->clients[client].is_persistent && !g->clients[client].will && chance(g, 4);
    first->qos = step->is_interrupted ? 2 : first->qos;
    first->is_empty = first->is_retained && chance(g, 4);
    // Only messages of one QoS have an order, so the others of a burst have that of the first.
    for (uint32_t more = chance(g, 2) ? pick(g, SCRIPT_BURST_MAX) : 0; more > 0; more--) {
        struct script_message *m = add_message(g, step);
        m->qos = first->qos;
        m->topic = chance(g, 2) ? first->topic : m->topic;
    }
}

static void add_device_step(struct generator *g, uint32_t client)
{
    const uint8_t choice = pick(g, 20);
    if (!g->clients[client].is_connected || choice < 2) {
        add_random_connect(g, client);
    } else if (choice < 4) {
        add_step(g, STEP_DROP, client);
    } else if (choice < 5) {
        const bool keeps_will = is_5(g, client) && chance(g, 2);
        add_step(g, STEP_DISCONNECT, client)->keeps_will = keeps_will;
    } else if (choice < 10) {
        add_subscribe(g, client);
    } else if (choice < (g->clients[client].is_holding ? 13 : 11)) {
        add_step(g, STEP_UNSUBSCRIBE, client)->filter = g->clients[client].last_filter;
    } else if (!g->clients[client].is_holding) {
        add_publish(g, client);
    }
}

static void add_ending(struct generator *g)
{
    for (uint32_t client = SCRIPT_FIRST_DEVICE; client < SCRIPT_FIRST_MEMBER; client++) {
        add_connect(g, client, false, true);
    }
    for (uint32_t topic = 0; topic < SCRIPT_TOPICS; topic++) {
        *add_message(g, add_step(g, STEP_PUBLISH, SCRIPT_WITNESS)) =
            (struct script_message){.topic = (uint8_t)topic, .qos = 1, .is_retained = true, .is_empty = true};
    }
    for (uint32_t client = 0; client < SCRIPT_CLIENTS; client++) {
        add_connect(g, client, true, false);
        add_step(g, STEP_DISCONNECT, client);
    }
}

void script_generate(struct script *s, uint64_t seed)
{
    memset(s, 0, sizeof(*s));
    s->seed = seed;
    struct generator g = {.script = s};
    rng_seed(&g.rng, seed);
    for (uint32_t client = 0; client < SCRIPT_CLIENTS; client++) {
        s->versions[client] = client != SCRIPT_WITNESS && chance(&g, 2) ? MQTT_311 : MQTT_5;
        for (uint32_t filter = 0; filter < SCRIPT_FILTERS; filter++) {
            g.clients[client].fixed_options[filter] = chance(&g, 4) ? MQTT_OPTION_NO_LOCAL : 0;
            g.clients[client].fixed_options[filter] |= chance(&g, 3) ? MQTT_OPTION_RETAIN_AS_PUBLISHED : 0;
        }
    }
    add_connect(&g, SCRIPT_WITNESS, false, true);
    add_step(&g, STEP_SUBSCRIBE, SCRIPT_WITNESS)->options = 2;
    for (uint32_t client = SCRIPT_FIRST_MEMBER; client < SCRIPT_CLIENTS; client++) {
        add_connect(&g, client, false, true);
    }
    const uint8_t shared_qos = pick(&g, 3);
    while (s->steps_count < RANDOM_STEPS) {
        if (!chance(&g, 16)) {
            add_device_step(&g, SCRIPT_FIRST_DEVICE + pick(&g, SCRIPT_FIRST_MEMBER - SCRIPT_FIRST_DEVICE));
            continue;
        }
        const uint8_t member = SCRIPT_FIRST_MEMBER + pick(&g, SCRIPT_CLIENTS - SCRIPT_FIRST_MEMBER);
        struct step *step = add_step(&g, chance(&g, 3) ? STEP_UNSUBSCRIBE : STEP_SUBSCRIBE, member);
        step->filter = SCRIPT_FILTER_SHARED;
        step->options = shared_qos;
    }
    add_ending(&g);
}
