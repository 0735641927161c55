// SPDX-License-Identifier: Apache-2.0
// Which cluster and which node this host is to be, and the settings that say so.
//
// A host belongs to the cluster whose secret its file has. Data without that file is another cluster's.
#include "node/base/env.h"
#include "node/base/escape.h"
#include "node/config/data_folders.h"
#include "node/config/node_name.h"
#include "node/setup/steps.h"
#include <inttypes.h>
#include <strings.h>
#include <sysexits.h>

#define ENGINE_KEY "warren.default_engine"
#define NODES_KEY "cluster_formation.classic_config.nodes."

static const char *start_over(const struct setup *s)
{
    return setup_text("To begin again, stop the node, delete %s, and move its data away if it has any",
                      s->file.path);
}

const char *cluster_settings_names(const struct setup *s)
{
    const char *names = s->token.nodes[0].name;
    for (uint32_t i = 1; i < s->token.nodes_count; i++) {
        names = setup_text("%s, %s", names, s->token.nodes[i].name);
    }
    return names;
}

static const struct config_peer *listed(const struct setup *s, const char *name)
{
    for (uint32_t i = 0; i < s->config.peers_count; i++) {
        if (strcmp(s->config.peers[i].name, name) == 0) {
            return &s->config.peers[i];
        }
    }
    return NULL;
}

static bool is_listed_alike(const struct setup *s, const struct join_token_node *node)
{
    const struct config_peer *peer = listed(s, node->name);
    return peer && peer->address && strcmp(peer->address, node->address) == 0;
}

// ---- The cluster ----

static void refuse_manual_cluster(struct setup *s)
{
    static const char *const prefixes[] = {NODES_KEY, "warren.peer_address.", "warren.cluster_secret",
                                           "warren.cluster.tls."};
    const struct node_config *c = &s->config;
    for (uint32_t i = 0; i < c->settings_count; i++) {
        const struct config_setting *setting = &c->settings[i];
        bool is_in_the_way = strcmp(setting->key, "cluster_formation.peer_discovery_backend") == 0 &&
                             c->discovery.backend && strcmp(c->discovery.backend, "classic_config") != 0;
        for (size_t k = 0; k < sizeof(prefixes) / sizeof(prefixes[0]); k++) {
            is_in_the_way |= span_starts_with(span_str(setting->key), prefixes[k]);
        }
        // Such a secret comes from Erlang's cookie, which a configured one overrides, or has its own key too.
        const bool is_from_file = span_starts_with(span_str(setting->origin), "file ");
        if (is_in_the_way && !is_from_file && node_config_is_set(c, setting->key)) {
            setup_refuse(
                s, EX_CONFIG,
                "%s sets %s, so this node's cluster is configured by hand. Go on that way, or remove "
                "those settings",
                setting->origin, setting->key);
        }
    }
}

static void set_cluster(struct setup *s, const char *name, const char *secret)
{
    struct buf why = {0};
    if (!join_token_set_cluster(&s->token, span_str(name), span_str(secret), &why)) {
        setup_refuse(s, EX_USAGE, "%s", setup_string(&why));
    }
}

static void make_cluster(struct setup *s)
{
    struct {
        uint64_t secret[4];
        uint32_t name;  // Federation tells clusters apart by their names.
    } random;
    env_system_random(&random, sizeof(random));
    const char *secret = "";
    for (size_t i = 0; i < sizeof(random.secret) / sizeof(random.secret[0]); i++) {
        secret = setup_text("%s%016" PRIx64, secret, random.secret[i]);
    }
    const char *name = s->cluster_name;
    if (!name && node_config_is_set(&s->config, "cluster_name")) {
        name = s->config.cluster_name;
    }
    set_cluster(s, name ? name : setup_text("warren-%08" PRIx32, random.name), secret);
}

static void recall_cluster(struct setup *s)
{
    const struct node_config *c = &s->config;
    if (!c->cluster_secret || c->peers_count == 0) {
        setup_refuse(s, EX_CONFIG, "%s exists, but sets up no cluster. Give that file another name",
                     s->file.path);
    }
    const char *name = setup_text("%s", escape_name(span_str(c->cluster_name)).text);
    if (!s->is_init) {
        if (strcmp(c->cluster_secret, s->token.secret) == 0) {
            return;
        }
        if (strcmp(c->cluster_name, s->token.cluster_name) == 0) {
            setup_refuse(s, EX_CONFIG,
                         "the token and %s have different secrets for the cluster '%s', so one of them is "
                         "outdated. Get a new token, or give that file the secret of the running nodes",
                         s->file.path, name);
        }
        setup_refuse(s, EX_CONFIG,
                     "this host is set up for the cluster '%s', and the token is of another cluster. %s",
                     name, start_over(s));
    }
    bool is_same = c->peers_count == s->token.nodes_count;
    for (uint32_t i = 0; i < s->token.nodes_count; i++) {
        is_same &= is_listed_alike(s, &s->token.nodes[i]);
    }
    if (!is_same) {
        setup_refuse(s, EX_CONFIG,
                     "this host is set up for the cluster '%s', with other nodes. To add one, run "
                     "`warrenctl join_token HOST`. %s",
                     name, start_over(s));
    }
    if (s->cluster_name && strcmp(s->cluster_name, c->cluster_name) != 0) {
        setup_refuse(s, EX_CONFIG, "this host is set up for the cluster '%s'. %s", name, start_over(s));
    }
    set_cluster(s, c->cluster_name, c->cluster_secret);
}

// ---- The node ----

// The loader also gives an origin to a name that it has worked out.
static bool has_configured_name(const struct node_config *c)
{
    const char *origin = node_config_origin(c, "nodename");
    return node_config_is_set(c, "nodename") && strcmp(origin, "the data directory") != 0 &&
           strcmp(origin, "the list of peers") != 0;
}

static const struct join_token_node *named_node(struct setup *s, const char *name, const char *origin)
{
    const struct join_token_node *node =
        join_token_find(&s->token, setup_text("%.*s", (int)strcspn(name, ":"), name));
    if (!node || (strchr(name, ':') && strcmp(strchr(name, ':'), strrchr(node->address, ':')) != 0)) {
        setup_refuse(s, EX_USAGE, "%s calls this node %s, which is not among the cluster's nodes: %s", origin,
                     escape_name(span_str(name)).text, cluster_settings_names(s));
    }
    return node;
}

// `prefix` is empty, or NAME and an @.
static const struct join_token_node *node_on_this_host(struct setup *s, const char *prefix)
{
    const struct join_token_node *found = NULL;
    for (uint32_t i = 0; i < s->token.nodes_count; i++) {
        const struct join_token_node *node = &s->token.nodes[i];
        if (!span_starts_with(span_str(node->name), prefix) || !node_name_is_on_this_host(node->name)) {
            continue;
        }
        if (found) {
            setup_refuse(s, EX_USAGE, "both %s and %s are on this host. Choose one with --node", found->name,
                         node->name);
        }
        found = node;
    }
    if (!found) {
        const struct node_name host = node_name_own_host();
        setup_refuse(
            s, EX_USAGE,
            "%s%s is not among the cluster's nodes: %s. If it is one of them under another name, say "
            "which with --node. Otherwise, %s",
            prefix[0] ? prefix : "this host ", host.text, cluster_settings_names(s),
            s->is_init ? "add it to the list"
                       : setup_text("run `warrenctl join_token %s` on a member", host.text));
    }
    return found;
}

static void choose_node(struct setup *s)
{
    const struct node_config *c = &s->config;
    if (s->node_option && strchr(s->node_option, '@')) {
        s->node = named_node(s, s->node_option, "--node");
    } else if (s->node_option) {
        s->node = node_on_this_host(s, setup_text("%s@", s->node_option));
    } else if (has_configured_name(c)) {
        s->node = named_node(s, c->node_name, node_config_origin(c, "nodename"));
    } else {
        s->node = node_on_this_host(s, "");
    }
    const bool is_moved = s->data_dir && strcmp(s->data_dir, c->data_dir) != 0;
    if (setup_is_repeated(s) && (is_moved || strcmp(c->node_name, s->node->name) != 0)) {
        setup_refuse(s, EX_CONFIG,
                     "%s is the file of %s, with its data in %s. For a second node on this machine, give "
                     "--config a path in another folder",
                     s->file.path, c->node_name, c->data_dir);
    }
}

static void refuse_other_data(struct setup *s)
{
    struct node_config *c = &s->config;
    const char *owner = data_folder_owner(c, c->data_dir, "an unknown node");
    if (owner && (!setup_is_repeated(s) || strcmp(owner, s->node->name) != 0)) {
        setup_refuse(s, EX_CONFIG,
                     "%s holds the data of %s, which belongs to another cluster or was started without one. "
                     "Stop that node and move the directory away, or give --data-dir",
                     c->data_dir, owner);
    }
    s->is_running = data_folder_is_in_use(c, c->data_dir);
    if (s->is_running && !setup_is_repeated(s)) {
        setup_refuse(s, EX_CONFIG, "a node is running on %s. Stop it first", c->data_dir);
    }
}

void cluster_settings_choose(struct setup *s)
{
    setup_load(s, NULL, NULL);
    if (setup_is_repeated(s)) {
        recall_cluster(s);
    } else {
        refuse_manual_cluster(s);
        if (s->is_init) {
            make_cluster(s);
        }
    }
    choose_node(s);
    setup_load(s, s->node->name, s->data_dir);
    refuse_other_data(s);
}

// ---- The settings ----

static void put_nodes(struct setup *s)
{
    const struct node_config *c = &s->config;
    // That key also changes the port at which peers are expected.
    const bool has_own_port = node_config_is_set(c, "distribution.listener.port_range.min");
    uint32_t number = 0;
    for (uint32_t i = 0; i < s->token.nodes_count; i++) {
        const struct join_token_node *node = &s->token.nodes[i];
        const bool is_new = !listed(s, node->name);
        if (is_new) {
            do {
                number++;
            } while (node_config_is_set(c, setup_text(NODES_KEY "%u", number)));
            cluster_file_put(s, setup_text(NODES_KEY "%u", number), node->name);
        }
        if (is_new ? has_own_port || !join_token_node_has_usual_address(node) : !is_listed_alike(s, node)) {
            cluster_file_put(s, setup_text("warren.peer_address.%s", node->name), node->address);
        }
    }
}

static void put_queue_defaults(struct setup *s)
{
    if (!s->token.is_default_engine_solo && !node_config_is_set(&s->config, ENGINE_KEY)) {
        cluster_file_put(s, ENGINE_KEY, "raft");
    }
    if (s->token.queue_type[0] && !node_config_is_set(&s->config, "default_queue_type")) {
        cluster_file_put(s, "default_queue_type", s->token.queue_type);
    }
}

void cluster_settings_put(struct setup *s)
{
    const struct node_config *c = &s->config;
    if (!has_configured_name(c) || strcmp(c->node_name, s->node->name) != 0) {
        buf_printf(&s->file.lines, "nodename = %s\n", s->node->name);
    }
    if (s->data_dir) {
        cluster_file_put(s, "warren.data_dir", s->data_dir);
    }
    if (!setup_is_repeated(s)) {  // Later on they are the operator's to change.
        cluster_file_put(s, "cluster_name", s->token.cluster_name);
        cluster_file_put(s, "warren.cluster_secret", s->token.secret);
        cluster_file_put(s, "warren.cluster.tls.auth", "secret");
        cluster_file_put(s, "warren.default_guest", "none");
    }
    put_nodes(s);
    if (strcmp(s->token.replaced_node, s->node->name) == 0 && c->given_up_disk != UINT64_MAX) {
        cluster_file_put(s, "warren.give_up_lost_disk", setup_text("%016" PRIx64, s->token.given_up_disk));
    }
    if (!setup_is_repeated(s)) {
        put_queue_defaults(s);
    }
}

void cluster_settings_verify(struct setup *s)
{
    const struct node_config *c = &s->config;
    // If the loader stopped before the addresses, the check of the host says why.
    if (!c->advertised_address || node_config_is_set(c, "warren.cluster.advertised_address")) {
        return;
    }
    if (c->cluster_port != join_token_node_port(s->node)) {
        setup_refuse(s, EX_CONFIG,
                     "the configuration gives this node the cluster port %u, but the others expect it at %s. "
                     "Remove that setting, or list the node as %s:%u",
                     c->cluster_port, s->node->address, s->node->name, c->cluster_port);
    }
}
