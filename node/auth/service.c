// SPDX-License-Identifier: Apache-2.0
// Starting the back ends, for the node and for each worker, and the worker's turn.
#include "node/auth/service.h"
#include <stdlib.h>

enum { DEFAULT_PERMISSION_TTL_MS = 60000 };

extern const struct auth_backend internal_backend;

static bool is_used(const struct auth_node *node, size_t number)
{
    return node->config->used >> number & 1;
}

static void node_destroy(struct auth_node *node)
{
    for (size_t i = 0; node->backends[i]; i++) {
        auth_health_deinit(&node->health[i]);
    }
    auth_cache_deinit(&node->cache);
    free(node);
}

struct auth_node *auth_node_create(const struct auth_node_config *config, struct buf *error)
{
    struct auth_node *node = mem_zalloc(sizeof(*node));
    node->backends = config->backends;
    node->config = config->auth;
    secret_keys_init(&node->keys, config->random);
    auth_cache_init(&node->cache, config->auth->cache_bytes_max);
    for (size_t i = 0; node->backends[i]; i++) {
        assert(i < CONFIG_BACKENDS_MAX);
        auth_health_init(&node->health[i], node->backends[i]->config.name, config->clock);
        node->health[i].is_noted_only = node->backends[i]->notes_own_health;
    }
    for (size_t i = 0; node->backends[i]; i++) {
        const struct auth_setup setup = {.settings = config->auth->settings[i],
                                         .config = config->whole,
                                         .clock = config->clock,
                                         .health = &node->health[i],
                                         .is_check = config->is_check};
        if (is_used(node, i) && node->backends[i]->open) {
            node->shared[i] = node->backends[i]->open(&setup, error);
            if (!node->shared[i]) {
                return NULL;  // The threads of the back ends before it may still use the node.
            }
        }
    }
    return node;
}

static void make_own_node(struct auth *a)
{
    static const struct auth_backend *const only_internal[] = {&internal_backend, NULL};
    const struct auth_backend *const *all = a->config.backends ? a->config.backends : only_internal;
    struct config_auth *c = a->own_config = mem_zalloc(sizeof(*c));
    c->permission_ttl_ms = DEFAULT_PERMISSION_TTL_MS;
    for (uint8_t i = 0; all[i]; i++) {
        c->clients.steps[c->clients.steps_count++] = (struct config_chain_step){{i, false}, {i, false}};
        c->used |= 1u << i;
    }
    c->http = c->clients;
    const struct auth_node_config node = {
        .backends = all, .auth = c, .clock = a->config.clock, .random = a->config.random};
    a->config.node = auth_node_create(&node, &a->scratch);
    assert(a->config.node);
}

struct auth *auth_create(const struct auth_config *config)
{
    struct auth *a = mem_zalloc(sizeof(*a));
    a->config = *config;
    budget_init(&a->own_budget);
    a->config.budget = config->budget ? config->budget : &a->own_budget;
    map_init_borrowed(&a->calls);
    list_init(&a->authorities);
    list_init(&a->woken);
    if (!config->node) {
        make_own_node(a);
    }
    const struct auth_node *node = a->config.node;
    for (size_t i = 0; node->backends[i]; i++) {
        const bool starts = is_used(node, i) && node->backends[i]->start;
        a->states[i] = starts ? node->backends[i]->start(&a->config, node->shared[i]) : node->shared[i];
    }
    return a;
}

void auth_destroy(struct auth *a)
{
    assert(auth_next(a) == UINT64_MAX);
    assert(list_is_empty(&a->authorities));
    struct auth_node *node = a->config.node;
    for (size_t i = 0; node->backends[i]; i++) {
        if (is_used(node, i) && node->backends[i]->stop) {
            node->backends[i]->stop(a->states[i]);
        }
    }
    if (a->own_config) {
        node_destroy(node);
        free(a->own_config);
    }
    map_deinit(&a->calls);
    timer_heap_deinit(&a->call_timers);
    timer_heap_deinit(&a->aging_timers);
    buf_deinit(&a->scratch);
    login_sources_clear(&a->sources);
    free(a);
}

void auth_turn(struct auth *a)
{
    const uint64_t now_ns = clock_mono_ns(a->config.clock);
    auth_calls_turn(a, now_ns);
    decisions_turn(a, now_ns);
}

uint64_t auth_next(const struct auth *a)
{
    const uint64_t call_at = timer_heap_next(&a->call_timers), aging_at = timer_heap_next(&a->aging_timers);
    return !list_is_empty(&a->woken) ? 0 : call_at < aging_at ? call_at : aging_at;
}

struct login_sources *auth_sources(struct auth *a)
{
    return &a->sources;
}

struct auth_node *auth_node_of(const struct auth *a)
{
    return a->config.node;
}

bool auth_node_status(struct auth_node *node, uint32_t position, struct auth_status *out)
{
    for (size_t i = 0; node->backends[i]; i++) {
        if (is_used(node, i) && position-- == 0) {
            auth_health_read(&node->health[i], out);
            return true;
        }
    }
    return false;
}

void *auth_node_shared(const struct auth_node *node, const struct auth_backend *backend)
{
    size_t i = 0;
    while (node->backends[i] && node->backends[i] != backend) {
        i++;
    }
    return node->backends[i] ? node->shared[i] : NULL;
}

struct auth_cache *auth_node_cache(struct auth_node *node)
{
    return node->config->is_cache_used ? &node->cache : NULL;
}
