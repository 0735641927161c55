// SPDX-License-Identifier: Apache-2.0
#include "node/server/implied_listeners.h"
#include "node/base/listen_socket.h"
#include "node/base/mem.h"
#include <arpa/inet.h>
#include <stdio.h>

enum reach { REACH_LOOPBACK, REACH_ONE_ADDRESS, REACH_ALL_ADDRESSES };

// `address` is "host:port" or "[host]:port".
static enum reach reach_of(const char *address)
{
    char host[256];
    const int brackets = address[0] == '[';
    snprintf(host, sizeof(host), "%.*s", (int)(strrchr(address, ':') - address) - 2 * brackets,
             address + brackets);
    struct in_addr v4;
    struct in6_addr v6;
    if (inet_pton(AF_INET, host, &v4) == 1) {
        if (v4.s_addr == INADDR_ANY) {
            return REACH_ALL_ADDRESSES;
        }
        return ntohl(v4.s_addr) >> 24 == IN_LOOPBACKNET ? REACH_LOOPBACK : REACH_ONE_ADDRESS;
    }
    if (inet_pton(AF_INET6, host, &v6) == 1) {
        if (IN6_IS_ADDR_UNSPECIFIED(&v6)) {
            return REACH_ALL_ADDRESSES;
        }
        return IN6_IS_ADDR_LOOPBACK(&v6) ? REACH_LOOPBACK : REACH_ONE_ADDRESS;
    }
    return strcmp(host, "localhost") == 0 || listen_socket_is_unix(address) ? REACH_LOOPBACK
                                                                            : REACH_ONE_ADDRESS;
}

static bool is_configured(const struct node_listener *l)
{
    return !l->is_default || l->has_configured_host;
}

// The default port of AMQP belongs to no plugin. RabbitMQ opens it too, so it is left alone.
static bool may_be_implied(const struct node_listener *l)
{
    return !is_configured(l) && l->plugin != 0;
}

static bool has_twin(const struct listeners *all, const struct node_listener *l)
{
    return may_be_implied(l) && (all->is_on_loopback || l->is_private);
}

static bool is_named(const struct listeners *all, const struct node_listener *l)
{
    return (l->plugin & atomic_load(&all->shared_named)) != 0;
}

void implied_listeners_prepare(struct listeners *all, const char *cluster_address)
{
    all->is_on_loopback = reach_of(cluster_address) == REACH_LOOPBACK;
    all->has_fixed_address = reach_of(cluster_address) != REACH_ALL_ADDRESSES;
    const uint32_t count = all->count;
    for (uint32_t i = 0; i < count; i++) {
        if (is_configured(&all->all[i])) {
            const enum reach reach = reach_of(all->all[i].endpoint.address);
            all->is_on_loopback &= reach == REACH_LOOPBACK;
            all->has_fixed_address |= reach != REACH_ALL_ADDRESSES;
        }
    }
    const char *loopback = all->is_on_loopback ? cluster_address : "127.0.0.1:";
    const int host_len = (int)(strrchr(loopback, ':') - loopback);
    for (uint32_t i = 0; i < count; i++) {
        struct node_listener twin = all->all[i];
        if (!has_twin(all, &twin)) {
            continue;
        }
        struct buf address = {0};  // It is kept for the life of the process.
        buf_printf(&address, "%.*s%s%c", host_len, loopback, strrchr(twin.endpoint.address, ':'), '\0');
        twin.endpoint.address = (const char *)address.ptr;
        twin.is_loopback_twin = true;
        all->all = mem_realloc(all->all, (all->count + 1) * sizeof(*all->all));
        all->all[all->count++] = twin;
    }
}

bool implied_listener_is_chosen(const struct listeners *all, const struct node_listener *l)
{
    return !has_twin(all, l) || l->is_loopback_twin != is_named(all, l);
}

const char *implied_listener_exposed_by(const struct listeners *all, const struct node_listener *l)
{
    if (has_twin(all, l) || !all->has_fixed_address || !may_be_implied(l) || is_named(all, l)) {
        return NULL;
    }
    return plugin_at((uint32_t)__builtin_ctzll(l->plugin))->name;
}
