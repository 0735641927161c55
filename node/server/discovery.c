// SPDX-License-Identifier: Apache-2.0
// As in RabbitMQ, the A and AAAA records of one name list the hosts, and a reverse lookup names each. A
// peer's node name is this node's with the host replaced.
#include "node/server/discovery.h"
#include "node/base/ip_text.h"
#include "node/server/node.h"
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>

struct found_peer {
    char name[PEER_NAME_MAX + 1];
    char host[PEER_NAME_MAX + 1];
};

struct answer {
    struct found_peer peers[CONFIG_PEERS_MAX];
    uint32_t count;
    char problem[WAITING_BYTES];  // Empty if the list is complete.
};

bool discovery_is_by_dns(const struct node *n)
{
    return n->config.discovery.dns_hostname != NULL;
}

static bool lists(const struct answer *a, const char *name)
{
    for (uint32_t i = 0; i < a->count; i++) {
        if (strcmp(a->peers[i].name, name) == 0) {
            return true;
        }
    }
    return false;
}

static void add_host(const char *own_name, const struct addrinfo *address, struct answer *a)
{
    struct found_peer p;
    if (getnameinfo(address->ai_addr, address->ai_addrlen, p.host, sizeof(p.host), NULL, 0, NI_NAMEREQD) !=
        0) {
        char numeric[INET6_ADDRSTRLEN] = "";
        ip_text(address->ai_addr, numeric);
        snprintf(a->problem, sizeof(a->problem), "the address %s has no name", numeric);
        return;
    }
    const char *own_host = strchr(own_name, '@') + 1;
    const size_t host_len = strchr(own_host, '.') ? strlen(p.host) : strcspn(p.host, ".");
    const int len = snprintf(p.name, sizeof(p.name), "%.*s%.*s", (int)(own_host - own_name), own_name,
                             (int)host_len, p.host);
    if (len < (int)sizeof(p.name) && !lists(a, p.name) && a->count < CONFIG_PEERS_MAX) {
        a->peers[a->count++] = p;
    }
}

static void look_up(const struct node_config *c, struct answer *a)
{
    a->count = 0;
    a->problem[0] = '\0';
    struct addrinfo *found;
    const int rc =
        getaddrinfo(c->discovery.dns_hostname, NULL, &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &found);
    if (rc != 0) {
        snprintf(a->problem, sizeof(a->problem), "%s", gai_strerror(rc));
        return;
    }
    for (const struct addrinfo *address = found; address; address = address->ai_next) {
        add_host(c->node_name, address, a);
    }
    freeaddrinfo(found);
    if (a->problem[0] == '\0' && !lists(a, c->node_name)) {
        snprintf(a->problem, sizeof(a->problem), "it does not list this node, but for example %.100s",
                 a->count > 0 ? a->peers[0].name : "none");
    } else if (a->problem[0] == '\0' && a->count < c->discovery.size_hint) {
        snprintf(a->problem, sizeof(a->problem),
                 "it lists %u of %u nodes (cluster_formation.target_cluster_size_hint)", a->count,
                 c->discovery.size_hint);
    }
}

enum rc discovery_run(struct node *n)
{
    struct node_config *c = &n->config;
    struct answer a;
    for (look_up(c, &a); a.problem[0] != '\0' && identity_is_blank(&n->cluster.identity); look_up(c, &a)) {
        node_wait_for(&n->cluster, "waiting for the DNS name %s: %s", c->discovery.dns_hostname, a.problem);
        if (n->pause()) {
            return RC_SHUTDOWN;
        }
    }
    for (uint32_t i = 0; i < a.count; i++) {
        node_config_add_peer(c, a.peers[i].name, a.peers[i].host);
    }
    n->discovered_count = a.count;
    return RC_OK;
}

bool discovery_is_outdated(struct node *n)
{
    if (!discovery_is_by_dns(n) || atomic_load_explicit(&n->workers[0].shared_queues, memory_order_acquire)) {
        return false;
    }
    struct answer a;
    look_up(&n->config, &a);
    uint32_t known = 0;
    for (uint32_t i = 0; i < n->config.peers_count; i++) {
        known += lists(&a, n->config.peers[i].name);
    }
    return a.problem[0] == '\0' && (known != a.count || a.count != n->discovered_count);
}
