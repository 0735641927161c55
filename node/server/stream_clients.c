// SPDX-License-Identifier: Apache-2.0
#include "node/server/stream_clients.h"
#include "node/server/node.h"
#include <stdio.h>
#include <stdlib.h>

// Returns 0 if the node has no such listener.
static uint16_t first_port(const struct listeners *listeners, bool is_tls)
{
    for (uint32_t i = 0; i < listeners->count; i++) {
        const struct node_listener *l = &listeners->all[i];
        if (l->endpoint.protocol == &stream_protocol && (l->endpoint.tls != NULL) == is_tls &&
            !l->is_skipped) {
            return (uint16_t)strtoul(strrchr(l->endpoint.address, ':') + 1, NULL, 10);
        }
    }
    return 0;
}

// `host` is NULL and `port` is 0 where they are not configured.
static struct stream_endpoint advertised(const struct node *n, bool is_tls, const char *host, uint32_t port)
{
    struct stream_endpoint endpoint = {.port =
                                           port != 0 ? (uint16_t)port : first_port(&n->listeners, is_tls)};
    const char *at = strchr(n->config.node_name, '@');
    snprintf(endpoint.host, sizeof(endpoint.host), "%s", host ? host : at ? at + 1 : n->config.node_name);
    return endpoint;
}

void stream_clients_attach(struct node_worker *w)
{
    const struct node *n = w->node;
    const struct config_stream *stream = &n->config.stream;
    const char *tls_host =
        stream->advertised_tls_host ? stream->advertised_tls_host : stream->advertised_host;
    const struct stream_server_config config = {
        .sessions = w->sessions,
        .broker = w->broker,
        .streams = stream_service_of(w->queues),
        .metastore = n->cluster.metastore,
        .host = w->host,
        .clock = env_system_clock(),
        .worker = w->number,
        .node_id = n->cluster.identity.node_id,
        .incarnation = n->cluster.identity.incarnation,
        .node_name = n->config.node_name,
        .advertised = {advertised(n, false, stream->advertised_host, stream->advertised_port),
                       advertised(n, true, tls_host, stream->advertised_tls_port)},
        .frame_max = stream->frame_max,
        .heartbeat_s = stream->heartbeat_s,
        .initial_credits = stream->initial_credits,
        .credits_for_unblocking = stream->credits_for_unblocking,
        .partitions_max = stream->super_stream_partitions_max,
        .sub_batch_bytes_max = stream->sub_entry_bytes_max,
        .disconnected_timeout_ms = n->config.consumer_disconnected_timeout_ms,
    };
    w->stream_server = stream_server_create(&config);
    socket_pool_serve(w->sockets, &stream_protocol, w->stream_server);
}

struct stream_server *stream_clients_server_of(void *node, uint32_t worker)
{
    return ((struct node *)node)->workers[worker].stream_server;
}
