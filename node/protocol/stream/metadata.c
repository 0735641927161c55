// SPDX-License-Identifier: Apache-2.0
// Metadata, Route and Partitions, which are answered from this worker's projection of the metadata store.
#include "node/base/retry.h"
#include "node/broker/nodes.h"
#include "node/broker/routing/route.h"
#include "node/broker/super_stream.h"
#include "node/protocol/stream/client.h"
#include "node/session/behaviours.h"

// Client libraries give up, or pause for seconds, when a stream has no leader. An election is usually over
// much sooner, so Metadata waits for it.
#define LEADER_WAIT_NS (2 * NS_PER_S)

enum { NO_NODE = UINT16_MAX };

// The two lists of a Metadata response while they are collected.
struct answer {
    struct stream_client *client;
    struct buf node_ids;  // uint32_t; the position of an id is the node's reference in the response.
    struct buf nodes, streams;
    bool lacks_access, lacks_leader;
};

// Returns NO_NODE for a node to which clients should not be sent.
static uint16_t node_reference(struct answer *a, uint32_t node_id)
{
    const uint16_t count = (uint16_t)(a->node_ids.len / sizeof(node_id));
    for (uint16_t i = 0; i < count; i++) {
        if (((const uint32_t *)a->node_ids.ptr)[i] == node_id) {
            return i;
        }
    }
    struct stream_server *server = a->client->server;
    const struct broker_node *node = broker_node_by_id(server->config.broker, node_id);
    const enum stream_endpoint_kind kind = stream_endpoint_kind_of(&a->client->session.peer);
    const struct stream_endpoint *endpoint =
        node && !node->is_draining ? stream_endpoints_find(server->endpoints, node->name, kind) : NULL;
    if (!endpoint) {
        return NO_NODE;
    }
    buf_u32(&a->node_ids, node_id);
    buf_u16be(&a->nodes, count);
    stream_frame_put_string(&a->nodes, span_str(endpoint->host));
    buf_u32be(&a->nodes, endpoint->port);
    return count;
}

static void put_stream(struct answer *a, struct span name)
{
    struct stream_client *c = a->client;
    struct stream_topology topology = {0};
    enum stream_code code = STREAM_CODE_NOT_AVAILABLE;
    if (!client_may(c, ACCESS_READ, SUBJECT_QUEUE, name) &&
        !client_may(c, ACCESS_WRITE, SUBJECT_QUEUE, name) &&
        !session_uses(&c->session, BEHAVIOUR_FREE_STREAM_LOOKUPS)) {
        code = STREAM_CODE_ACCESS_REFUSED;
        a->lacks_access = true;
    } else if (!stream_topology(c->server->config.streams, client_lookup(c, name), &topology)) {
        code = STREAM_CODE_NO_STREAM;
    }
    uint16_t leader = NO_NODE, replicas[LIMIT_VOTERS];
    uint32_t replicas_count = 0;
    for (uint32_t i = 0; i < topology.members_count; i++) {
        if (!topology.is_online[i] || !topology.is_voter[i]) {
            continue;
        }
        code = STREAM_CODE_OK;
        const uint16_t reference = node_reference(a, topology.member_nodes[i]);
        if (topology.member_nodes[i] == topology.leader_node) {
            leader = reference;
        } else if (reference != NO_NODE) {
            replicas[replicas_count++] = reference;
        }
    }
    a->lacks_leader |= code == STREAM_CODE_OK && leader == NO_NODE;
    stream_frame_put_string(&a->streams, name);
    buf_u16be(&a->streams, (uint16_t)code);
    buf_u16be(&a->streams, leader);
    buf_u32be(&a->streams, replicas_count);
    for (uint32_t i = 0; i < replicas_count; i++) {
        buf_u16be(&a->streams, replicas[i]);
    }
}

static void on_stream_changed(void *ctx, uint64_t stream, bool is_deleted)
{
    (void)stream;
    (void)is_deleted;
    struct stream_client *c = ctx;
    c->wait_until_ns = client_now(c);
    connection_deadline_changed(&c->conn);
}

static bool waits_for_leader(struct stream_client *c)
{
    const uint64_t now = client_now(c);
    if (c->request.leader_until_ns == 0) {
        c->request.leader_until_ns = now + LEADER_WAIT_NS;
    }
    if (now >= c->request.leader_until_ns) {
        return false;
    }
    client_wait(c, CLIENT_WAITS_FOR_LEADER);
    c->leader_watcher = (struct stream_watcher){.changed = on_stream_changed, .ctx = c};
    stream_watch(c->server->config.streams, &c->leader_watcher);
    c->wait_until_ns =
        now + retry_longest_ns(RETRY_SOON);  // A node's return and its endpoint change no stream.
    connection_deadline_changed(&c->conn);
    return true;
}

void handle_metadata(struct stream_client *c, const struct stream_command *command)
{
    struct answer a = {.client = c};
    struct reader r = reader_of(command->names.bytes);
    for (uint32_t i = 0; i < command->names.count; i++) {
        put_stream(&a, stream_frame_read_string(&r));
    }
    if (!(a.lacks_access && client_waits_for_access(c)) && !(a.lacks_leader && waits_for_leader(c))) {
        // This response has no code of its own.
        struct buf *out = &c->conn.out;
        const size_t at =
            stream_frame_begin_request(out, STREAM_KEY_METADATA | STREAM_KEY_RESPONSE, command->correlation);
        buf_u32be(out, (uint32_t)(a.node_ids.len / sizeof(uint32_t)));
        buf_span_bytes(out, buf_span(&a.nodes));
        buf_u32be(out, command->names.count);
        buf_span_bytes(out, buf_span(&a.streams));
        client_send(c, at);
    }
    buf_deinit(&a.node_ids);
    buf_deinit(&a.nodes);
    buf_deinit(&a.streams);
}

// ---- super streams ----

// Route needs the write permission, and Partitions that or the read permission.
static bool may_use(struct stream_client *c, enum access_subject subject, struct span name)
{
    return client_may(c, ACCESS_WRITE, subject, name) ||
           (c->request.key == STREAM_KEY_PARTITIONS && client_may(c, ACCESS_READ, subject, name));
}

// `names` holds a struct span for each stream.
static void respond_streams(struct stream_client *c, struct span super_stream, bool exists, struct buf *names)
{
    const struct span *streams = (const struct span *)names->ptr;
    uint32_t count = (uint32_t)(names->len / sizeof(*streams));
    const bool may_look = may_use(c, SUBJECT_EXCHANGE, super_stream);
    bool is_allowed = may_look;
    for (uint32_t i = 0; i < count && may_look; i++) {
        is_allowed &= may_use(c, SUBJECT_QUEUE, streams[i]);  // A back end is asked about all at once.
    }
    if (!is_allowed && client_waits_for_access(c)) {
        buf_deinit(names);
        return;
    }
    is_allowed = is_allowed || session_uses(&c->session, BEHAVIOUR_FREE_STREAM_LOOKUPS);
    count = is_allowed ? count : 0;
    const size_t at = client_begin_response(c, !is_allowed ? STREAM_CODE_ACCESS_REFUSED
                                               : exists    ? STREAM_CODE_OK
                                                           : STREAM_CODE_NO_STREAM);
    buf_u32be(&c->conn.out, count);
    for (uint32_t i = 0; i < count; i++) {
        stream_frame_put_string(&c->conn.out, streams[i]);
    }
    client_send(c, at);
    buf_deinit(names);
}

void handle_route(struct stream_client *c, const struct stream_command *command)
{
    struct broker_vhost *vhost = session_vhost(&c->session);
    const struct broker_exchange *exchange = vhost ? broker_exchange_find(vhost, command->name) : NULL;
    struct broker_route route = {0};
    if (exchange && command->reference.len <= CLIENT_NAME_MAX) {
        broker_route(c->server->config.broker, vhost, exchange, &command->reference, 1, span_of(NULL, 0),
                     span_of(NULL, 0), NULL, &route);
    }
    struct buf names = {0};
    for (uint32_t i = 0; i < route.count; i++) {
        if (queue_type_traits(route.queues[i]->type)->has_chunks) {
            buf_bytes(&names, &route.queues[i]->name, sizeof(struct span));
        }
    }
    respond_streams(c, command->name, exchange != NULL, &names);
}

void handle_partitions(struct stream_client *c, const struct stream_command *command)
{
    struct broker_vhost *vhost = session_vhost(&c->session);
    struct buf names = {0};
    const bool exists = vhost && super_stream_partitions(vhost, command->name, &names);
    respond_streams(c, command->name, exists, &names);
}
