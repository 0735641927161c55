// SPDX-License-Identifier: Apache-2.0
#include "node/config/tls_defaults.h"
#include "node/config/loader.h"
#include <stdlib.h>

bool tls_defaults_apply(const struct node_config *c)
{
    return c->amqp.is_tcp_off && c->amqp.tls.count > 0;
}

uint32_t tls_defaults_port(uint32_t plain_port)
{
    static const uint16_t usual[][2] = {{5672, 5671},   {5552, 5551},   {1883, 8883},
                                        {61613, 61614}, {15672, 15671}, {15692, 15691},
                                        {15674, 15673}, {15675, 15676}, {15678, 15677}};
    for (size_t i = 0; i < sizeof(usual) / sizeof(usual[0]); i++) {
        if (usual[i][0] == plain_port) {
            return usual[i][1];
        }
    }
    return plain_port;
}

static void derive_protocol(struct node_config *c, struct config_listeners *l,
                            const struct config_protocol *p)
{
    if (!l->is_tcp_default) {
        return;
    }
    l->is_tcp_default = false;
    l->tcp.count = 0;
    derived(c, config_text(c, "%slisteners.tcp.default", p->prefix), "none");
    if (l->tls.count == 0 && !l->is_tls_off) {
        const char *port =
            config_text(c, "%u", tls_defaults_port((uint32_t)strtoul(p->default_port, NULL, 10)));
        derived(c, config_text(c, "%slisteners.ssl.default", p->prefix), port);
        config_list_add(c, &l->tls, value_address(c, port));
        l->is_tls_default = true;
    }
}

// An address for the plain port asks for that port. Returns whether the port has been replaced.
static bool derive_http(struct node_config *c, struct config_http *http, const char *prefix)
{
    if (!http->is_port_default || http->ip) {
        return false;
    }
    http->tls_port = tls_defaults_port(http->port);
    http->port = 0;
    http->is_tls_default = true;
    derived(c, config_text(c, "%stcp.port", prefix), "0");
    derived(c, config_text(c, "%sssl.port", prefix), config_text(c, "%u", http->tls_port));
    return true;
}

void tls_defaults_derive(struct loader *l)
{
    struct node_config *c = l->config;
    if (!tls_defaults_apply(c)) {
        return;
    }
    const struct config_protocol *p;
    for (uint32_t i = 0; l->sources->protocols && (p = l->sources->protocols(i)); i++) {
        derive_protocol(c, &c->protocols[i].listeners, p);
        struct config_websocket *w = &c->protocols[i].websocket;
        if (p->websocket.prefix && derive_http(c, &w->ports, p->websocket.prefix)) {
            const char *ip = w->ports.tls_ip ? w->ports.tls_ip : "::";
            w->addresses[0] = NULL;
            w->addresses[1] = value_address(c, config_text(c, "%s:%u", ip, w->ports.tls_port));
        }
    }
    derive_http(c, &c->management, "management.");
    derive_http(c, &c->prometheus, "prometheus.");
}
