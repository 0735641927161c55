// SPDX-License-Identifier: Apache-2.0
// Binding a host to port 0 shows whether this machine has it, and which address a start would choose for it.
#include "node/server/port_check.h"
#include "node/base/listen_socket.h"
#include "node/config/restart_check.h"
#include "node/mgmt/fields.h"
#include "node/server/confinement.h"
#include "node/server/node.h"
#include <arpa/inet.h>
#include <errno.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

enum { HOST_BYTES = 264, ENVIRONMENT_MS = 3000 };

struct port {
    struct listen_request request;
    const char *purpose;
    bool is_optional;
    char host[HOST_BYTES];  // Numeric if `is_local`.
    bool is_local;
    long number;
};

static struct port port_at(struct span host, long number)
{
    struct port p = {.number = number};
    char any_port[HOST_BYTES + sizeof(":0")];
    snprintf(p.host, sizeof(p.host), "%.*s", SPAN_TEXT(host));
    snprintf(any_port, sizeof(any_port), "%s:0", p.host);
    int fd;
    const char *why;
    if (listen_socket_is_unix(p.host) ||
        listen_socket_open(&(struct listen_request){.address = any_port}, &fd, &why) != RC_OK) {
        return p;
    }
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } at = {0};
    p.is_local = getsockname(fd, &at.any, &(socklen_t){sizeof(at)}) == 0 &&
                 inet_ntop(at.any.sa_family,
                           at.any.sa_family == AF_INET ? (void *)&at.v4.sin_addr : (void *)&at.v6.sin6_addr,
                           p.host, sizeof(p.host));
    close(fd);
    return p;
}

static struct port port_of(const char *address)
{
    const char *colon = strrchr(address, ':');
    struct port p = colon ? port_at(span_of(address, (size_t)(colon - address)), strtol(colon + 1, NULL, 10))
                          : (struct port){0};
    p.request.address = address;
    return p;
}

static bool covers(const struct port *a, const struct port *b)
{
    const bool is_v6 = strchr(b->host, ':') != NULL;
    return a->number == b->number &&
           (strcmp(a->host, b->host) == 0 || (strcmp(a->host, "0.0.0.0") == 0 && !is_v6) ||
            (strcmp(a->host, "::") == 0 && (is_v6 || !a->request.is_ipv6_only)));
}

// Gives the ports in the order in which a start opens them: the cluster's, those of HTTP, and the others.
static struct port *ports_of(const struct node *n, uint32_t *count)
{
    struct port *all = mem_alloc((n->listeners.count + 1) * sizeof(*all));
    all[0] = port_of(n->config.cluster_address);
    all[0].purpose = "other nodes";
    *count = 1;
    for (uint32_t i = 0; i < 2 * n->listeners.count; i++) {
        const struct node_listener *l = &n->listeners.all[i % n->listeners.count];
        if (l->is_http == (i < n->listeners.count) && listeners_want(&n->listeners, l)) {
            struct port *p = &all[(*count)++];
            *p = port_of(l->endpoint.address);
            p->request.is_ipv6_only = l->endpoint.is_ipv6_only;
            p->purpose = l->purpose;
            p->is_optional = l->is_optional;
        }
    }
    return all;
}

bool port_check_overlaps(const struct node *n, struct buf *why)
{
    uint32_t count;
    struct port *all = ports_of(n, &count);
    bool is_ok = true;
    for (const struct port *later = all; later < all + count && is_ok; later++) {
        for (const struct port *p = all; p < later && is_ok && !later->is_optional; p++) {
            is_ok = !covers(p, later) && !covers(later, p);
            if (!is_ok) {
                buf_printf(why,
                           "two listeners need the same port: the one for %s on %s, and the one for %s on %s",
                           p->purpose, p->request.address, later->purpose, later->request.address);
            }
        }
    }
    free(all);
    return is_ok;
}

// Finds a listener of the running node that has this port, or else the one with this protocol.
static bool find_running(const struct running_node *running, const struct port *wanted, const char *protocol,
                         struct port *out)
{
    json_t *listeners = json_object_get(running->status, "listeners");
    for (size_t i = 0; i < json_array_size(listeners); i++) {
        json_t *l = json_array_get(listeners, i);
        const long number = (long)number_or(l, "port", 0);
        if (wanted ? number == wanted->number : strcmp(text_at(l, "protocol"), protocol) == 0) {
            *out = port_at(span_str(text_at(l, "interface")), number);
            if (!wanted || covers(out, wanted) || covers(wanted, out)) {
                return true;
            }
        }
    }
    return false;
}

// Returns 0 or an errno. Binding would replace the running node's file.
static int try_socket_file(const char *path, bool replaces_any_file)
{
    struct stat file;
    if (lstat(path, &file) == 0 && (replaces_any_file ? S_ISDIR(file.st_mode) : !S_ISSOCK(file.st_mode))) {
        return EEXIST;
    }
    char *copy = mem_strndup(path, strlen(path));
    const int failure = access(dirname(copy), W_OK | X_OK) == 0 ? 0 : errno;
    free(copy);
    return failure;
}

static bool can_open(const struct port *p, const struct running_node *running, struct buf *why)
{
    int fd;
    const char *cause;
    enum rc rc;
    if (listen_socket_is_unix(p->host)) {
        const char *path = strchr(p->host, '/');
        const bool fits = strlen(path) < sizeof(((struct sockaddr_un *)NULL)->sun_path);
        const int failure = fits ? try_socket_file(path, false) : ENAMETOOLONG;
        cause = strerror(failure);
        rc = failure == 0 ? RC_OK : RC_SYSTEM;
    } else if ((rc = listen_socket_open(&p->request, &fd, &cause)) == RC_OK) {
        close(fd);
    }
    struct port own;
    const bool may_be_own = running->is_there && (!running->status || find_running(running, p, NULL, &own));
    // Only a check that the node has started has the capabilities of its service.
    if (rc == RC_OK || (rc == RC_BUSY && may_be_own) || (rc == RC_DENIED && !restart_check_is_asked())) {
        return true;
    }
    buf_printf(why, "cannot listen for %s on %s: %s", p->purpose, p->request.address, cause);
    struct buf remedy = {0};
    if (rc == RC_DENIED && confinement_forbids_low_ports(&remedy)) {
        buf_printf(why, "; %.*s", SPAN_TEXT(buf_span(&remedy)));
    }
    buf_deinit(&remedy);
    return false;
}

bool port_check_host(const struct node *n, const struct running_node *running, struct buf *why)
{
    uint32_t count;
    struct port *all = ports_of(n, &count);
    bool is_ok = true;
    for (uint32_t i = 0; i < count && is_ok; i++) {
        is_ok = all[i].is_optional || can_open(&all[i], running, why);
    }
    free(all);
    // A first start makes the data directory, and the socket may lie there.
    const bool has_data_dir = access(n->config.data_dir, F_OK) == 0;
    const int failure = is_ok && has_data_dir ? try_socket_file(n->config.control_socket, true) : 0;
    if (failure != 0) {
        buf_printf(why, "cannot listen on the command socket %s: %s", n->config.control_socket,
                   strerror(failure));
    }
    return is_ok && failure == 0;
}

// Behind address translation, this host does not have the address that its peers dial.
static bool covers_advertised(struct running_node *running, const struct port *next)
{
    json_t *request =
        json_pack("{s:s, s:[s, s], s:{}}", "verb", "environment", "args", "key", "value", "options");
    json_t *answer = running_node_ask(running, request, ENVIRONMENT_MS),
           *rows = json_object_get(answer, "rows");
    struct port advertised = {0};
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const char *key, *value;
        if (json_unpack(json_array_get(rows, i), "[s, s]", &key, &value) == 0 &&
            strcmp(key, "warren.cluster.advertised_address") == 0) {
            advertised = port_of(value);
        }
    }
    json_decref(answer);
    advertised.number = next->number;
    // A host's own name often stands for a loopback address only on that host.
    const bool is_loopback =
        span_starts_with(span_str(advertised.host), "127.") || strcmp(advertised.host, "::1") == 0;
    return !advertised.is_local || is_loopback || covers(next, &advertised);
}

bool port_check_stays_reachable(const struct node *n, struct running_node *running, struct buf *why)
{
    const struct port next = port_of(n->config.cluster_address);
    struct port now;
    if (!find_running(running, NULL, "clustering", &now) || covers(&next, &now) || !now.is_local) {
        return true;
    }
    const bool is_any = strcmp(now.host, "::") == 0 || strcmp(now.host, "0.0.0.0") == 0;
    if (next.number == now.number && is_any && covers_advertised(running, &next)) {
        return true;
    }
    buf_printf(
        why,
        "the node would listen for other nodes on %s, but its cluster knows it at the present %s. Take "
        "that change back",
        n->config.cluster_address, next.number == now.number ? "address" : "cluster port");
    return false;
}
