// SPDX-License-Identifier: Apache-2.0
// The cluster's side of a configuration: the list of peers, their addresses and the secret.
#include "node/base/limits.h"
#include "node/config/cluster_tls.h"
#include "node/config/loader.h"
#include "node/config/sample_secret.h"
#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>

enum { DIST_PORT_OFFSET = 20000 };  // RabbitMQ's cluster port is RABBITMQ_NODE_PORT plus this.

static const char backend_key[] = "cluster_formation.peer_discovery_backend";

static char *default_address(struct node_config *c, const char *name, uint32_t port)
{
    return config_text(c, "%s:%u", strchr(name, '@') + 1, port);
}

static uint32_t peer_port(const struct node_config *c)
{
    return c->cluster_port ? c->cluster_port : CONFIG_CLUSTER_PORT;
}

struct config_peer *config_peer_named(struct node_config *c, const char *name)
{
    for (uint32_t i = 0; i < c->peers_count; i++) {
        if (strcmp(c->peers[i].name, name) == 0) {
            return &c->peers[i];
        }
    }
    if (c->peers_count == CONFIG_PEERS_MAX || !strchr(name, '@')) {
        return NULL;
    }
    c->peers[c->peers_count] = (struct config_peer){.name = config_text(c, "%s", name)};
    return &c->peers[c->peers_count++];
}

struct config_peer *node_config_add_peer(struct node_config *c, const char *name, const char *host)
{
    struct config_peer *p = config_peer_named(c, name);
    if (p && !p->address) {
        p->address =
            host ? config_text(c, "%s:%u", host, peer_port(c)) : default_address(c, name, peer_port(c));
    }
    return p;
}

// The pods of a StatefulSet are named NAME@SET-N.SERVICE..., so a node can name the others. With a size hint
// all of them are listed, and a first pod that lost its disk rejoins. Without one the first pod is the seed.
static enum rc list_by_ordinal(struct loader *l)
{
    struct node_config *c = l->config;
    const struct config_discovery *d = &c->discovery;
    const char *origin = node_config_origin(c, backend_key);
    const char *host = strchr(c->node_name, '@') + 1;
    const char *end = host + strcspn(host, ".");
    const char *digits = end;
    while (digits > host && isdigit((unsigned char)digits[-1])) {
        digits--;
    }
    bool is_listed = true;
    if (d->seed_node) {
        is_listed = config_peer_named(c, d->seed_node) != NULL;
    } else if (digits == end || digits == host || digits[-1] != '-') {
        return loader_fail(l, origin,
                           "Kubernetes peer discovery needs a node name like warren@pod-0.service.namespace, "
                           "but this node is named '%s'",
                           c->node_name);
    }
    for (uint32_t i = 0; !d->seed_node && i < (d->size_hint ? d->size_hint : 1); i++) {
        const int stem_len = (int)(digits - c->node_name);
        const char *name = config_text(c, "%.*s%u%s", stem_len, c->node_name, d->ordinal_start + i, end);
        is_listed &= config_peer_named(c, name) != NULL;
    }
    if (!is_listed || !config_peer_named(c, c->node_name)) {
        return loader_fail(l, origin, "peers must be named NAME@HOST, and there may be %d at most",
                           LIMIT_MEMBERS);
    }
    if (d->seed_node || d->size_hint == 0) {
        loader_warn(l, origin,
                    "if the seed node loses its disk it starts a new cluster; to prevent that, set "
                    "cluster_formation.target_cluster_size_hint and no seed node");
    }
    return RC_OK;
}

static bool is_any_address(const char *address)
{
    return span_starts_with(span_str(address), "0.0.0.0:") || span_starts_with(span_str(address), "[::]:");
}

static uint32_t port_of(const char *address)
{
    const char *colon = strrchr(address, ':');
    return colon ? (uint32_t)strtoul(colon + 1, NULL, 10) : CONFIG_CLUSTER_PORT;
}

static enum rc derive_addresses(struct loader *l)
{
    struct node_config *c = l->config;
    const char *node_port = environment_text(l, "RABBITMQ_NODE_PORT");
    const unsigned long beside = node_port ? strtoul(node_port, NULL, 10) + DIST_PORT_OFFSET : 0;
    if (c->cluster_port == 0 && c->peers_count == 0 && beside <= UINT16_MAX) {
        c->cluster_port = (uint32_t)beside;
    }
    for (uint32_t i = 0; i < c->peers_count; i++) {
        const struct config_peer *p = node_config_add_peer(c, c->peers[i].name, NULL);
        if (strcmp(p->name, c->node_name) == 0 && !c->advertised_address) {
            c->advertised_address = p->address;
        }
    }
    if (!c->cluster_address) {
        const uint32_t port =
            c->advertised_address && !c->cluster_port ? port_of(c->advertised_address) : peer_port(c);
        const char *host = c->cluster_interface ? c->cluster_interface : "";
        c->cluster_address = value_address(c, config_text(c, "%s:%u", host, port));
    } else if (c->cluster_interface && is_any_address(c->cluster_address)) {
        c->cluster_address =
            value_address(c, config_text(c, "%s:%u", c->cluster_interface, port_of(c->cluster_address)));
    }
    if (!c->cluster_address) {
        const char *key =
            c->cluster_interface ? "distribution.listener.interface" : "warren.cluster.advertised_address";
        return loader_fail(l, node_config_origin(c, key), "the value of '%s' is not an address", key);
    }
    if (!c->advertised_address && c->resumed_host && is_any_address(c->cluster_address)) {
        c->advertised_address = config_text(c, "%s:%u", c->resumed_host, port_of(c->cluster_address));
    }
    if (!c->advertised_address) {
        c->advertised_address = is_any_address(c->cluster_address)
                                    ? default_address(c, c->node_name, port_of(c->cluster_address))
                                    : c->cluster_address;
    }
    c->cluster_port = port_of(c->cluster_address);
    derived(c, "warren.cluster.listener", c->cluster_address);
    derived(c, "warren.cluster.advertised_address", c->advertised_address);
    return RC_OK;
}

static enum rc read_secret(struct loader *l, const char *key, const char *path, const char *origin, char **to)
{
    struct node_config *c = l->config;
    const char *secret = files_read_secret(c, path);
    if (!secret || secret[0] == '\0') {
        const char *why = errno == EILSEQ ? "it is UTF-16; save it as UTF-8" : strerror(errno);
        return loader_fail(l, origin, "cannot read a secret from %s: %s", path,
                           secret ? "its first line is empty" : why);
    }
    struct config_setting *s = setting_put(c, key, secret, config_text(c, "file %s", path));
    s->is_secret = true;
    *to = s->value;
    return RC_OK;
}

// A tool may run with another home directory than its node, as under sudo or Puppet.
static const char *cookie_path(struct loader *l)
{
    static const char of_service[] = "/var/lib/warren/.erlang.cookie";
    const char *home = environment_text(l, "HOME");
    const char *own = home ? config_text(l->config, "%s/.erlang.cookie", home) : of_service;
    return l->sources->is_lenient && files_is_absent(own) ? of_service : own;
}

// Of the secret and the file that holds one, the one that was set later counts.
static enum rc derive_secret(struct loader *l)
{
    struct node_config *c = l->config;
    const struct config_setting *file = setting_find(c, "warren.cluster_secret_file");
    const struct config_setting *text = setting_find(c, "warren.cluster_secret");
    if (c->cluster_secret_file && (!text || text->order < file->order)) {
        return read_secret(l, "warren.cluster_secret", c->cluster_secret_file, file->origin,
                           &c->cluster_secret);
    }
    if (c->cluster_secret || l->dev) {
        return RC_OK;
    }
    const char *cookie = cookie_path(l);
    const bool is_alone = c->peers_count <= 1 && strcmp(c->discovery.backend, "classic_config") == 0;
    struct stat st;
    if (stat(cookie, &st) != 0) {
        return is_alone ? RC_OK
                        : loader_fail(l, NULL,
                                      "a cluster needs a secret: set warren.cluster_secret or "
                                      "warren.cluster_secret_file to the same value on every node");
    }
    const bool is_private = (st.st_mode & (S_IRWXG | S_IRWXO)) == 0;
    const char *secret = is_private ? files_read_secret(c, cookie) : NULL;
    if (is_alone && (!secret || secret[0] == '\0')) {
        loader_warn(l, cookie, "the cookie is not used as the cluster secret, because %s",
                    is_private ? "it is empty or cannot be read" : "it must be accessible to its owner only");
        return RC_OK;
    }
    if (!is_private) {
        return loader_fail(l, NULL, "the cookie file %s must be accessible to its owner only", cookie);
    }
    return read_secret(l, "warren.cluster_secret", cookie, NULL, &c->cluster_secret);
}

static enum rc derive_accepted_secret(struct loader *l)
{
    struct node_config *c = l->config;
    const char *key = "warren.cluster_secret_accepted";
    const struct config_setting *file = setting_find(c, "warren.cluster_secret_accepted_file");
    const struct config_setting *text = setting_find(c, key);
    if (c->cluster_secret_accepted_file && (!text || text->order < file->order)) {
        TRY(read_secret(l, key, c->cluster_secret_accepted_file, file->origin, &c->cluster_secret_accepted));
    }
    if (c->cluster_secret_accepted && !c->cluster_secret) {
        return loader_fail(l, node_config_origin(c, key), "%s needs warren.cluster_secret", key);
    }
    return RC_OK;
}

enum rc derive_cluster(struct loader *l)
{
    struct node_config *c = l->config;
    const char *backend = c->discovery.backend;
    if (strcmp(backend, "k8s") == 0) {
        TRY(list_by_ordinal(l));
    }
    if (strcmp(backend, "dns") == 0 && !c->discovery.dns_hostname) {
        return loader_fail(l, node_config_origin(c, backend_key),
                           "DNS peer discovery needs cluster_formation.dns.hostname");
    }
    if (strcmp(backend, "dns") != 0 && c->discovery.dns_hostname) {
        loader_warn(l, node_config_origin(c, "cluster_formation.dns.hostname"),
                    "it has no effect without '%s = dns'", backend_key);
        c->discovery.dns_hostname = NULL;
    }
    if (l->config->peers_count > LIMIT_MEMBERS || l->config->discovery.size_hint > LIMIT_MEMBERS) {
        loader_warn(l, node_config_origin_under(l->config, "cluster_formation."),
                    "a cluster can have at most %d nodes, and refuses those that ask later", LIMIT_MEMBERS);
    }
    TRY(derive_addresses(l));
    TRY(cluster_tls_derive(l));
    TRY(derive_secret(l));
    TRY(derive_accepted_secret(l));
    TRY(cluster_tls_check_secrets(l));
    const char *key = sample_secret_key(l->config);
    if (key) {
        loader_warn(l, node_config_origin(l->config, key),
                    "%s is a published sample, so whoever reaches the cluster port controls the cluster; "
                    "make a secret with `openssl rand -hex 32`",
                    key);
    }
    return RC_OK;
}
