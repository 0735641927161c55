// SPDX-License-Identifier: Apache-2.0
#include "node/server/stream_clients.h"
#include "node/server/node.h"
#include <stdio.h>
#include <stdlib.h>

// `host` is NULL and `port` is 0 where they are not configured.
static struct stream_endpoint advertised(const struct node_config *config,
                                         const struct config_list *listeners, const char *host, uint32_t port)
{
    struct stream_endpoint endpoint = {.port = (uint16_t)port};
    if (port == 0 && listeners->count > 0) {
        endpoint.port = (uint16_t)strtoul(strrchr(listeners->items[0], ':') + 1, NULL, 10);
    }
    const char *at = strchr(config->node_name, '@');
    snprintf(endpoint.host, sizeof(endpoint.host), "%s", host ? host : at ? at + 1 : config->node_name);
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
        .streams = w->streams,
        .metastore = n->metastore,
        .host = w->host,
        .clock = env_system_clock(),
        .worker = w->number,
        .node_id = n->identity.node_id,
        .incarnation = n->identity.incarnation,
        .node_name = n->config.node_name,
        .advertised = {advertised(&n->config, &stream->listeners.tcp, stream->advertised_host,
                                  stream->advertised_port),
                       advertised(&n->config, &stream->listeners.tls, tls_host, stream->advertised_tls_port)},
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

struct stream_service *stream_clients_streams_of(void *node, uint32_t worker)
{
    return ((struct node *)node)->workers[worker].streams;
}

struct stream_server *stream_clients_server_of(void *node, uint32_t worker)
{
    return ((struct node *)node)->workers[worker].stream_server;
}
