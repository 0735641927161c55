// SPDX-License-Identifier: Apache-2.0
#include "node/protocol/stream/client.h"

struct stream_server *stream_server_create(const struct stream_server_config *config)
{
    struct stream_server *s = mem_zalloc(sizeof(*s));
    s->config = *config;
    list_init(&s->due);
    s->endpoints = stream_endpoints_create(config->metastore, config->worker, config->clock,
                                           span_str(config->node_name), config->advertised);
    s->groups = consumer_groups_create(&(struct consumer_groups_config){
        .metastore = config->metastore,
        .broker = config->broker,
        .host = config->host,
        .streams = config->streams,
        .clock = config->clock,
        .worker = config->worker,
        .node_id = config->node_id,
        .incarnation = config->incarnation,
        .disconnected_timeout_ms = config->disconnected_timeout_ms,
    });
    return s;
}

void stream_server_turn(struct stream_server *s)
{
    stream_endpoints_turn(s->endpoints);
    struct list due;
    list_init(&due);
    list_splice(&due, &s->due);
    for (struct list *l; (l = list_pop(&due)) != NULL;) {
        client_run(list_entry(l, struct stream_client, due_link));
    }
    consumer_groups_turn(s->groups);
}

uint64_t stream_server_next(const struct stream_server *s)
{
    const uint64_t groups = consumer_groups_next(s->groups);
    const uint64_t endpoints = stream_endpoints_next(s->endpoints);
    return !list_is_empty(&s->due) ? 0 : groups < endpoints ? groups : endpoints;
}

struct consumer_groups *stream_server_groups(struct stream_server *s)
{
    return s->groups;
}

uint64_t stream_server_code_count(const struct stream_server *s, enum stream_code code)
{
    assert(code <= STREAM_CODE_NO_PUBLISHER);
    return s->code_counts[code];
}

uint32_t stream_server_partitions_max(const struct stream_server *s)
{
    return s->config.partitions_max;
}
