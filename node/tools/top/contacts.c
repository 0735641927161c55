// SPDX-License-Identifier: Apache-2.0
#include "node/tools/top/contacts.h"
#include "node/base/limits.h"
#include "node/mgmt/fields.h"
#include "node/tools/ctl/own_nodes.h"

enum { CONTACTS_MAX = 4 * LIMIT_MEMBERS };  // Beyond this, those of nodes that have long gone give way.

static void add(json_t *contacts, json_t *contact)
{
    for (size_t i = 0; i < json_array_size(contacts); i++) {
        const json_t *known = json_array_get(contacts, i);
        if (json_equal(known, contact) ||
            json_equal(json_object_get(known, "socket"), json_object_get(contact, "socket"))) {
            json_decref(contact);
            return;
        }
    }
    if (json_array_size(contacts) == CONTACTS_MAX) {
        json_array_remove(contacts, 1);
    }
    json_array_append_new(contacts, contact);
}

static void add_port(json_t *contacts, const struct node_config *config, const char *name,
                     const char *address)
{
    if (config->cluster_secret && config->cluster_secret[0] != '\0' && address && address[0] != '\0') {
        add(contacts, json_pack("{s:s, s:s}", "name", name, "address", address));
    }
}

json_t *contacts_of_target(const struct target *t, bool has_answered)
{
    json_t *contacts = json_array();
    if (t->command->url) {
        for (size_t i = 0; i < t->site.hosts_count; i++) {
            const size_t host = (t->url_client.host + i) % t->site.hosts_count;
            json_array_append_new(contacts, json_pack("{s:i}", "host", (int)host));
        }
        return contacts;
    }
    if (has_answered && t->is_local && t->socket) {
        add(contacts,
            json_pack("{s:s, s:b}", "socket", t->socket, "is_found", json_array_size(t->own_nodes) > 0));
    } else if (has_answered) {
        add_port(contacts, &t->config, target_name(t), t->address);
    }
    // A socket that was named may be that of another cluster than the configured one.
    const bool is_configured = !t->socket || t->socket == t->config.control_socket;
    bool is_listed = false;
    for (uint32_t i = 0; i < t->config.peers_count; i++) {
        is_listed |= strcmp(t->config.peers[i].name, target_name(t)) == 0;
    }
    for (uint32_t i = 0; is_configured && is_listed && i < t->config.peers_count; i++) {
        if (strcmp(t->config.peers[i].name, target_name(t)) != 0) {
            add_port(contacts, &t->config, t->config.peers[i].name, t->config.peers[i].address);
        }
    }
    return contacts;
}

// Sockets come first, since they need no secret. One on another host just cannot be opened.
void contacts_learn(json_t *contacts, const struct node_config *config, const json_t *summary)
{
    if (json_object_get(json_array_get(contacts, 0), "host")) {
        return;
    }
    const json_t *nodes = json_object_get(summary, "nodes");
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const char *path = text_at(json_object_get(json_array_get(nodes, i), "report"), "control_socket");
        if (path[0] == '/') {
            add(contacts, json_pack("{s:s, s:b}", "socket", path, "is_found", true));
        }
    }
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        add_port(contacts, config, text_at(node, "name"), text_at(node, "address"));
    }
}

const char *contact_label(const json_t *contact)
{
    return text_at(contact, json_object_get(contact, "socket") ? "socket" : "name");
}

bool contact_open(const json_t *contact, const struct node_config *config, struct client *client,
                  uint64_t deadline_ms, struct buf *error)
{
    if (!json_object_get(contact, "socket")) {
        return client_open_cluster(client, config, text_at(contact, "name"), text_at(contact, "address"),
                                   deadline_ms, error);
    }
    if (!client_open_socket(client, text_at(contact, "socket"), deadline_ms, error)) {
        return false;
    }
    if (flag_at(contact, "is_found") && !own_node_is_behind(client)) {
        buf_printf(error, "another user's process listens there");
        client_close(client);
        return false;
    }
    return true;
}
