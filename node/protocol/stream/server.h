// SPDX-License-Identifier: Apache-2.0
// The stream protocol on one worker: its connections and what they share.
//
// Thread: the worker's.
#pragma once
#include "node/protocol/stream/consumer_groups.h"
#include "node/protocol/stream/endpoints.h"
#include "node/session/session.h"
#include "proto/stream/command.h"

struct connection_set;
struct stream_server;

// Strings are borrowed for the server's life. The limits are those of the `stream.` configuration keys.
struct stream_server_config {
    struct session_service *sessions;
    struct connection_set *connections;
    enum metrics_protocol metrics;
    struct broker *broker;
    struct stream_service *streams;
    struct metastore *metastore;
    struct host *host;
    const struct clock *clock;
    uint32_t worker, node_id;
    uint64_t incarnation;
    const char *node_name;
    struct stream_endpoint advertised[STREAM_ENDPOINT_KINDS];
    uint32_t frame_max, heartbeat_s;  // What Tune offers.
    uint32_t initial_frame_max;       // Until the connection is open.
    uint32_t initial_credits, credits_for_unblocking;
    uint32_t partitions_max;
    uint32_t sub_batch_bytes_max;
    uint32_t disconnected_timeout_ms;  // How long a consumer on a silent node stays in its group.
};

// The `service` of its functions is a struct stream_server.
extern const struct protocol stream_protocol;

// Subscribes to the metadata store, so it must be called in the loop turn in which the broker does. A
// subscription cannot be ended, so the server lives as long as the process.
struct stream_server *stream_server_create(const struct stream_server_config *config);
// Run it before the stream service's turn.
void stream_server_turn(struct stream_server *s);
// The monotonic time at which the next turn is due. Ask after sockets have been written.
uint64_t stream_server_next(const struct stream_server *s);

// ---- listings; everything is borrowed for the call ----

struct stream_publisher_row {
    const struct session *session;
    struct span stream, reference;
    uint8_t id;
    uint64_t published, confirmed, errored;  // Entries.
};

struct stream_subscription_row {
    const struct session *session;
    struct span stream;
    struct span
        reference;  // Its property `name`, or the reference under which it stores offsets. May be empty.
    uint8_t id;
    uint64_t consumed;    // Messages.
    uint64_t offset;      // Of the last message sent.
    uint64_t offset_lag;  // From the next message to the end of the stream. 0 while it is not active.
    uint32_t credit;
    bool is_active;
    const char *activity;  // "up", "single_active" or "waiting".
    const struct stream_items *properties;
};

// Any of the functions may be NULL.
struct stream_server_visitor {
    void (*connection)(void *ctx, const struct session *session, uint32_t subscriptions);
    void (*publisher)(void *ctx, const struct stream_publisher_row *row);
    void (*subscription)(void *ctx, const struct stream_subscription_row *row);
};
// Does nothing for a session of another protocol.
void stream_session_visit(struct session *session, const struct stream_server_visitor *visitor, void *ctx);

struct consumer_groups *stream_server_groups(struct stream_server *s);
uint32_t stream_server_partitions_max(const struct stream_server *s);
// How often clients were sent this code. `code` is at most STREAM_CODE_NO_PUBLISHER.
uint64_t stream_server_code_count(const struct stream_server *s, enum stream_code code);
