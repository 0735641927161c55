// SPDX-License-Identifier: Apache-2.0
// The table of plugins (plugin.h): the rows here, and then those of each protocol.
#include "node/plugin/plugin.h"
#include "node/auth/backend.h"
#include "node/net/websocket.h"
#include "node/protocol/registry.h"

static const char *needs_certificate_logins(const struct node_config *config)
{
    return config_list_has(&config->auth_mechanisms, span_str("EXTERNAL")) ? "auth_mechanisms" : NULL;
}

static const char *needs_kubernetes(const struct node_config *config)
{
    const char *backend = config->discovery.backend;
    return backend && strcmp(backend, "k8s") == 0 ? "cluster_formation.peer_discovery_backend" : NULL;
}

static const char *needs_backend(const struct node_config *config, const char *name)
{
    const struct config_backend *b;
    for (uint32_t i = 0; (b = auth_backend_config_at(i)); i++) {
        if (config->auth.used >> i & 1 && strcmp(b->name, name) == 0) {
            return "auth_backends";
        }
    }
    return NULL;
}

static const char *needs_cache_backend(const struct node_config *config)
{
    return config->auth.is_cache_used ? "auth_backends" : NULL;
}

static const char *needs_http_backend(const struct node_config *config)
{
    return needs_backend(config, "http");
}

static const char *needs_ldap_backend(const struct node_config *config)
{
    return needs_backend(config, "ldap");
}

static const char *needs_oauth2_backend(const struct node_config *config)
{
    return needs_backend(config, "oauth2");
}

static const struct plugin own_plugins[] = {
    {"rabbitmq_auth_backend_cache", "The cache for logins and permissions, if auth_backends names it",
     .needed_by = needs_cache_backend},
    {"rabbitmq_auth_backend_http", "Logins through an HTTP service, if auth_backends names it",
     .needed_by = needs_http_backend},
    {"rabbitmq_auth_backend_ldap", "Logins through LDAP, if auth_backends names it",
     .needed_by = needs_ldap_backend},
    {"rabbitmq_auth_backend_oauth2", "Logins with OAuth 2 tokens, if auth_backends names it",
     .needed_by = needs_oauth2_backend},
    {"rabbitmq_auth_mechanism_ssl", "Logins with a client certificate, if auth_mechanisms has EXTERNAL",
     .needed_by = needs_certificate_logins},
    {"rabbitmq_consistent_hash_exchange", "The exchange type x-consistent-hash", .is_on_by_default = true,
     .exchange_type = "x-consistent-hash"},
    {"rabbitmq_delayed_message_exchange", "The exchange type x-delayed-message", .is_on_by_default = true,
     .exchange_type = "x-delayed-message"},
    {.name = "rabbitmq_event_exchange", .description = "Internal events in the exchange amq.rabbitmq.event"},
    {"rabbitmq_exchange_federation",
     "Federation of exchanges, and the exchange type x-federation-upstream",
     {"rabbitmq_federation_common"},
     .exchange_type = "x-federation-upstream"},
    {"rabbitmq_federation",
     "Federation of exchanges and queues",
     {"rabbitmq_exchange_federation", "rabbitmq_queue_federation"},
     .is_on_by_default = true},
    {.name = "rabbitmq_federation_common", .description = "A part of federation"},
    {"rabbitmq_federation_management",
     "The HTTP routes of federation",
     {"rabbitmq_federation", "rabbitmq_management"},
     .is_on_by_default = true,
     .api_path = "federation-links"},
    {"rabbitmq_federation_prometheus",
     "The metrics of federation",
     {"rabbitmq_federation", "rabbitmq_prometheus"},
     .is_on_by_default = true},
    {"rabbitmq_jms_topic_exchange", "The exchange type x-jms-topic", .is_on_by_default = true,
     .exchange_type = "x-jms-topic"},
    {"rabbitmq_management",
     "The HTTP API and the web console",
     {"rabbitmq_management_agent", "rabbitmq_web_dispatch"},
     .is_on_by_default = true},
    {.name = "rabbitmq_management_agent", .description = "A part of the HTTP API and of the metrics"},
    {.name = "rabbitmq_peer_discovery_common", .description = "A part of peer discovery"},
    {"rabbitmq_peer_discovery_k8s",
     "Peer discovery in a Kubernetes StatefulSet, if it is the configured backend",
     {"rabbitmq_peer_discovery_common"},
     .needed_by = needs_kubernetes},
    {"rabbitmq_prometheus",
     "Metrics for Prometheus",
     {"rabbitmq_management_agent", "rabbitmq_web_dispatch"},
     .is_on_by_default = true},
    {.name = "rabbitmq_queue_federation",
     .description = "Federation of queues",
     .needs = {"rabbitmq_federation_common"}},
    {"rabbitmq_random_exchange", "The exchange type x-random", .is_on_by_default = true,
     .exchange_type = "x-random"},
    {"rabbitmq_tracing", "Traces of messages into files", {"rabbitmq_management"}, .api_path = "traces"},
    {"rabbitmq_shovel", "Shovels", .is_on_by_default = true},
    {"rabbitmq_shovel_management",
     "The HTTP routes of shovels",
     {"rabbitmq_shovel", "rabbitmq_management"},
     .is_on_by_default = true,
     .api_path = "shovels"},
    {"rabbitmq_shovel_prometheus",
     "The metrics of shovels",
     {"rabbitmq_shovel", "rabbitmq_prometheus"},
     .is_on_by_default = true},
    {.name = "rabbitmq_web_dispatch", .description = "The HTTP server"},
    {0},
};

static plugin_set bit(uint32_t number)
{
    assert(number < 8 * sizeof(plugin_set));
    return (plugin_set)1 << number;
}

const struct plugin *plugin_at(uint32_t number)
{
    const struct plugin *rows = own_plugins;
    for (uint32_t protocol = 0;; rows = protocol_at(protocol++)->plugins) {
        for (; rows && rows->name; rows++) {
            if (number-- == 0) {
                return rows;
            }
        }
        if (!protocol_at(protocol)) {
            return NULL;
        }
    }
}

plugin_set plugin_named(struct span name)
{
    for (uint32_t i = 0; plugin_at(i); i++) {
        if (span_equal(name, span_str(plugin_at(i)->name))) {
            return bit(i);
        }
    }
    return 0;
}

plugin_set plugins_all(void)
{
    plugin_set all = 0;
    for (uint32_t i = 0; plugin_at(i); i++) {
        all |= bit(i);
    }
    return all;
}

plugin_set plugin_of_protocol(uint32_t protocol)
{
    const struct plugin *rows = protocol_at(protocol)->plugins;
    return rows ? plugin_named(span_str(rows->name)) : 0;
}

plugin_set plugins_with_needs(plugin_set set)
{
    plugin_set needs = 0;
    const struct plugin *p;
    for (uint32_t i = 0; (p = plugin_at(i)); i++) {
        for (size_t k = 0; (set & bit(i)) && k < sizeof(p->needs) / sizeof(p->needs[0]) && p->needs[k]; k++) {
            needs |= plugin_named(span_str(p->needs[k]));
        }
    }
    return needs & ~set ? plugins_with_needs(set | needs) : set;
}

plugin_set plugins_with_dependants(plugin_set set)
{
    plugin_set dependants = 0;
    for (uint32_t i = 0; set != 0 && plugin_at(i); i++) {
        dependants |= plugins_with_needs(bit(i)) & set ? bit(i) : 0;
    }
    return dependants;
}

void plugins_put_names(struct buf *out, plugin_set set)
{
    for (uint32_t i = 0; plugin_at(i); i++) {
        if (set & bit(i)) {
            buf_printf(out, "%s%s", set & (bit(i) - 1) ? ", " : "", plugin_at(i)->name);
        }
    }
}

struct plugin_choice plugin_choice_merge(struct plugin_choice earlier, struct plugin_choice later)
{
    const plugin_set disabled = (earlier.disabled & ~plugins_with_needs(later.enabled)) | later.disabled;
    return (struct plugin_choice){(earlier.enabled | later.enabled) & ~plugins_with_dependants(disabled),
                                  disabled};
}

// A protocol that is off by default also runs if the configuration gives it a listener.
static plugin_set with_configured_listeners(const struct node_config *config)
{
    plugin_set set = 0;
    for (uint32_t i = 0; protocol_at(i); i++) {
        const struct config_listeners *l = protocol_listeners(config, i);
        if (l && ((l->tls.count > 0 && !l->is_tls_default) || (l->tcp.count > 0 && !l->is_tcp_default))) {
            set |= plugin_of_protocol(i);
        }
        const struct config_websocket *w = &config->protocols[i].websocket;
        if ((w->addresses[0] || w->addresses[1]) && !w->ports.is_port_default) {
            set |= plugin_named(span_str(protocol_at(i)->websocket->plugin));
        }
    }
    return set;
}

// Without plain AMQP, a default port opens only for a plugin that is named. These have no other port.
// The metrics are an exception if they have TLS, since they stay on loopback until somebody opens them.
static plugin_set without_a_port(const struct node_config *config)
{
    if (!config->amqp.is_tcp_off) {
        return 0;
    }
    plugin_set set = config->management.is_port_default ? plugin_named(span_str("rabbitmq_management")) : 0;
    if (config->prometheus.is_port_default && !config->prometheus.is_tls_default) {
        set |= plugin_named(span_str("rabbitmq_prometheus"));
    }
    for (uint32_t i = 0; protocol_at(i); i++) {
        const struct config_listeners *l = protocol_listeners(config, i);
        set |= l && (l->is_tcp_default || l->is_tls_default) ? plugin_of_protocol(i) : 0;
    }
    return set & ~plugins_with_needs(with_configured_listeners(config));
}

// Those that run although no list names them.
static plugin_set implied(const struct node_config *config, struct plugin_choice choice)
{
    plugin_set set = with_configured_listeners(config);
    for (uint32_t i = 0; plugin_at(i); i++) {
        set |= plugin_at(i)->is_on_by_default ? bit(i) : 0;
    }
    const plugin_set off = choice.disabled | (without_a_port(config) & ~plugins_with_needs(choice.enabled));
    return config->has_exact_plugins ? 0 : set & ~plugins_with_dependants(off);
}

// The default routes of the HTTP API stay if their protocol only lacks a port, since AMQP can use streams
// too.
static plugin_set default_routes(const struct node_config *config, struct plugin_choice choice)
{
    plugin_set set = 0;
    for (uint32_t i = 0; !config->has_exact_plugins && plugin_at(i); i++) {
        if (plugin_at(i)->is_on_by_default && plugin_at(i)->api_path) {
            set |= bit(i);
        }
    }
    return set & ~plugins_with_dependants(choice.disabled);
}

plugin_set plugins_to_run(const struct node_config *config, struct plugin_choice choice)
{
    plugin_set needed = 0;
    const struct plugin *p;
    for (uint32_t i = 0; (p = plugin_at(i)); i++) {
        needed |= p->needed_by && p->needed_by(config) ? bit(i) : 0;
    }
    const plugin_set named = choice.enabled & ~plugins_with_dependants(choice.disabled);
    plugin_set set = plugins_with_needs(named | implied(config, choice) | needed);
    if (set & plugin_named(span_str("rabbitmq_management"))) {
        set |= default_routes(config, choice);
    }
    return set;
}

// A tool disables each of these that it was not asked for, and takes the rest for running. So one that is
// only implied is left out if disabling it would stop another of them.
plugin_set plugins_explicit(const struct node_config *config, struct plugin_choice choice)
{
    const plugin_set all = implied(config, choice);
    plugin_set own = 0, needed = plugins_with_needs(choice.enabled);
    for (uint32_t i = 0; plugin_at(i); i++) {
        const plugin_set needs = plugins_with_needs(bit(i)) & ~bit(i);
        const bool extends_others = plugin_at(i)->is_on_by_default && (needs & all);
        if ((all & bit(i)) && !extends_others) {
            own |= bit(i);
            needed |= needs;
        }
    }
    return choice.enabled | (own & ~needed);
}

const char *plugin_missing_for_exchange(plugin_set running, struct span type)
{
    const struct plugin *p;
    for (uint32_t i = 0; (p = plugin_at(i)); i++) {
        if (!(running & bit(i)) && p->exchange_type && span_equal(type, span_str(p->exchange_type))) {
            return p->name;
        }
    }
    return NULL;
}

const char *plugin_missing_for_api(plugin_set running, const char *path)
{
    const struct plugin *p;
    for (uint32_t i = 0; (p = plugin_at(i)); i++) {
        if (!(running & bit(i)) && p->api_path && strcmp(path, p->api_path) == 0) {
            return p->name;
        }
    }
    return NULL;
}
