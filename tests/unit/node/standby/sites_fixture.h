// SPDX-License-Identifier: Apache-2.0
// A primary and its standby in the simulator, 100 ms apart, with an operator and clients that wait for each
// answer.
#pragma once
#include "node/base/minmax.h"
#include "tests/sim/standby/plain_client.h"
#include "tests/unit/node/mqtt/mqtt_fixture.h"

#define PRIMARY 1u
#define STANDBY (sites.primary_nodes + 1)  // Its first node.
#define DAY_MS 86400000

#define AWAIT(condition)                                                                                     \
    do {                                                                                                     \
        const uint64_t end_ms = now_ms() + 150000;                                                           \
        while (!(condition)) {                                                                               \
            ck_assert_msg(now_ms() < end_ms, "never true: %s; the last answer was %s", #condition,           \
                          last_answer());                                                                    \
            wait_ms(50);                                                                                     \
        }                                                                                                    \
    } while (false)

struct sites_setup {
    uint32_t primary_nodes, standby_nodes;
    int64_t primary_ahead_ms;
    const char *config;  // Further lines for every node, or NULL.
};
static struct sites_setup sites;
static json_t *answer;  // Of the last command.
static struct plain_client clients[64];
static uint32_t clients_count;

// ---- the operator ----

static inline const char *last_answer(void)
{
    static char text[2000];
    text[min_size(json_dumpb(answer, text, sizeof(text) - 1, JSON_COMPACT), sizeof(text) - 1)] = '\0';
    return text;
}

static inline void keep_answer(void *ctx, const json_t *given)
{
    *(json_t **)ctx = given ? json_deep_copy(given) : json_pack("{s:i}", "exit", -1);
}

static inline bool is_ok(const json_t *a)
{
    return json_integer_value(json_object_get(a, "exit")) == 0;
}

static inline bool ask(uint32_t node, json_t *request)
{
    json_decref(answer);
    answer = NULL;
    world_command(fixture.world, node, request, keep_answer, &answer);
    while (!answer) {
        wait_ms(5);
    }
    return is_ok(answer);
}
#define TRY_RUN(node, ...) ask(node, world_request(__VA_ARGS__, NULL))
#define RUN(node, ...) ck_assert_msg(TRY_RUN(node, __VA_ARGS__), "%s", last_answer())

// The second cell of the last answer's row that begins with `name`, or NULL.
static inline const json_t *value_for(const char *name)
{
    const json_t *rows = json_object_get(answer, "rows");
    for (size_t i = 0; i < json_array_size(rows); i++) {
        if (strcmp(json_string_value(json_array_get(json_array_get(rows, i), 0)), name) == 0) {
            return json_array_get(json_array_get(rows, i), 1);
        }
    }
    return NULL;
}

static inline const json_t *status_of(uint32_t node, const char *column)
{
    return TRY_RUN(node, "standby_status", "vhost", column, "notices", "last_error") ? value_for("/") : NULL;
}

static inline bool status_has(uint32_t node, const char *column, const char *text)
{
    const char *value = json_string_value(status_of(node, column));
    return value && strstr(value, text);
}

// Returns -1 if the queue has no such figure.
static inline json_int_t figure(uint32_t node, const char *queue, const char *column)
{
    const json_t *value = TRY_RUN(node, "list_queues", "name", column) ? value_for(queue) : NULL;
    return json_is_integer(value) ? json_integer_value(value) : -1;
}

// Afterwards the standby has all that the primary had before.
static inline void await_rounds(void)
{
    const json_int_t rounds = json_integer_value(status_of(STANDBY, "rounds"));
    AWAIT(json_integer_value(status_of(STANDBY, "rounds")) >= rounds + 2);
}

static inline void start_standby_of(const char *vhost, const char *password)
{
    struct buf uris = {0};
    char option[64];
    snprintf(option, sizeof(option), "--vhost=%s", vhost);
    world_site_uris(fixture.world, WORLD_FIRST_SITE, password, vhost, &uris);
    RUN(STANDBY, "start_standby", (const char *)uris.ptr, option);
    buf_deinit(&uris);
}

static inline void follow(void)
{
    start_standby_of("/", "guest");
    AWAIT(status_has(STANDBY, "state", "following"));
}

// force_boot reads the metadata store, which the simulator saves only at one commit in four.
static inline void save_metadata(uint32_t node)
{
    for (int i = 0; i < 40; i++) {
        RUN(node, "add_vhost", "scratch");
        RUN(node, "delete_vhost", "scratch");
    }
}

static inline void force(void)
{
    world_cut_sites(fixture.world, true);
    RUN(STANDBY, "promote_standby", "--force");
}

static inline uint64_t bytes_sent(void)
{
    return world_site_bytes(fixture.world, WORLD_FIRST_SITE);
}

// ---- clients ----

static inline struct plain_client *client_in(uint32_t node, const char *vhost)
{
    ck_assert_uint_lt(clients_count, sizeof(clients) / sizeof(clients[0]));
    struct plain_client *c = &clients[clients_count++];
    plain_connect(c, fixture.world, node, vhost);
    AWAIT(c->is_open || c->has_failed);
    return c;
}

static inline struct plain_client *client_at(uint32_t node)
{
    return client_in(node, "/");
}

// Publishes `count` messages like `first`, with rising numbers, and waits for their confirms.
static inline void publish(struct plain_client *c, const char *queue, struct plain_message first,
                           uint32_t count)
{
    for (uint32_t i = 0; i < count; i++, first.number++) {
        plain_publish(c, queue, first);
    }
    AWAIT(c->unconfirmed == 0 || c->has_failed);
    ck_assert(!c->has_failed);
}

// Declares a queue on the primary, with messages that are numbered from 0. Returns their publisher.
static inline struct plain_client *fill(const char *queue, const char *arguments, uint32_t count)
{
    struct plain_client *c = client_at(PRIMARY);
    plain_declare(c, queue, arguments);
    publish(c, queue, (struct plain_message){0}, count);
    AWAIT(figure(PRIMARY, queue, "messages") >= 0);
    return c;
}

// A consumer that has the first `count` messages.
static inline struct plain_client *hold(uint32_t node, const char *queue, uint16_t count)
{
    struct plain_client *c = client_at(node);
    plain_consume(c, queue, count, -1);
    AWAIT(plain_count(c) == count);
    return c;
}

// A consumer that has acknowledged all messages.
static inline struct plain_client *drain(uint32_t node, const char *queue)
{
    const json_int_t count = figure(node, queue, "messages");
    struct plain_client *c = client_at(node);
    plain_consume(c, queue, 1000, -1);
    for (uint32_t n = 0; n < count; n++) {
        AWAIT(plain_count(c) > n);
        plain_ack(c, plain_at(c, n).tag);
    }
    return c;
}

// ---- the sites ----

static inline void *configure_sites(struct world *w)
{
    world_set_sites(w, sites.primary_nodes, sites.standby_nodes);
    world_set_steady(w, 1 << 20);
    world_set_site_link(
        w, (struct world_link){.bits_per_s = 1000000000, .delay_ns = 50 * SIM_MS, .queue_ns = 20 * SIM_MS});
    world_set_site_clocks(w, WORLD_FIRST_SITE, sites.primary_ahead_ms);
    if (sites.config) {
        world_configure(w, "%s", sites.config);
    }
    world_sim(w)->is_verbose = getenv("V") != NULL;
    return NULL;
}

static inline void sites_begin(struct sites_setup setup)
{
    static const struct world_workload WORKLOAD = {.name = "test", .create = configure_sites};
    memset(&fixture, 0, sizeof(fixture));
    sites = setup;
    fixture.world = world_begin(1, &WORKLOAD);
}

static inline void sites_end(void)
{
    while (clients_count > 0) {
        plain_close(&clients[--clients_count]);
    }
    // A link is a client too, and ends with its vhost.
    world_cut_sites(fixture.world, false);
    while (TRY_RUN(STANDBY, "standby_status", "vhost") &&
           json_array_size(json_object_get(answer, "rows")) > 0) {
        const json_t *row = json_array_get(json_object_get(answer, "rows"), 0);
        RUN(STANDBY, "delete_vhost", json_string_value(json_array_get(row, 0)));
    }
    json_decref(answer);
    answer = NULL;
    fixture_end();
}
