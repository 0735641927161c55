// SPDX-License-Identifier: Apache-2.0
// AMQP 0-9-1 on one worker: what its connections share, and what the rest of the node may ask about them.
//
// Thread: the worker's, for everything. Other threads post to the worker.
#pragma once
#include "node/base/map_cursor.h"
#include "node/base/metrics.h"
#include "node/session/session.h"

struct amqp09;
struct connection;

struct amqp09_config {
    struct session_service *sessions;
    uint64_t rng_seed;  // For generated names.
    // Strings are borrowed for the life of the service.
    const char *version;                          // As told to clients: "4.3.x", they parse it.
    uint64_t max_message_size;                    // Bytes of body; 0: LIMIT_MESSAGE_BYTES_DEFAULT.
    uint16_t channel_max;                         // 0: no limit.
    uint32_t frame_max;                           // 0: no limit, else >= 8192.
    uint16_t heartbeat_s;                         // Suggested to clients.
    uint32_t handshake_timeout_ms;                // 0: 10,000.
    bool has_consumers_max;                       // Whether the next field applies.
    uint32_t consumers_max;                       // Per channel.
    uint64_t partial_bytes_max;                   // Bodies still arriving, all connections of this worker; 0:
                                                  // the limit of BUDGET_PARTIAL.
};
struct amqp09 *amqp09_create(const struct amqp09_config *config);
// All connections must have been destroyed.
void amqp09_destroy(struct amqp09 *s);

// Start of a loop turn's work, before queue_service_turn: frames that waited for an answer or for room go on,
// sessions of closed channels are closed.
void amqp09_turn_begin(struct amqp09 *s);
// End of a turn, after session_service_turn and before outputs are written.
// Returns the monotonic ns at which amqp09_turn_begin wants to run at the latest (0: at once, UINT64_MAX: no
// wish).
uint64_t amqp09_turn_end(struct amqp09 *s);

// ---- listings: names of columns as in RabbitMQ (operator-plane §2.4) ----------------------------

// Messages since the channel was opened.
struct amqp09_channel_counters {
    uint64_t flow[METRICS_FLOW];
    uint64_t confirmed, unroutable_dropped, unroutable_returned;
};

struct amqp09_channel_info {
    const struct session *session;  // The channel's connection.
    struct amqp09_channel_counters counters;
    uint64_t connection_id;
    struct span connection_name;  // "peer:port -> host:port"; the channel's name is that and " (number)".
    struct span user, vhost;
    uint16_t number;
    bool is_transactional, is_confirm;
    uint32_t consumer_count, prefetch_count;
    uint64_t messages_unacknowledged, messages_unconfirmed, messages_uncommitted, acks_uncommitted;
    const char *state;  // running, flow, closing
};
typedef void amqp09_channel_fn(void *ctx, const struct amqp09_channel_info *info);

struct amqp09_consumer_info {
    const struct amqp09_channel_info *channel;
    struct span queue_name, consumer_tag;
    uint64_t group;                       // Of the queue.
    const struct queue_session *session;  // NULL once it is closed.
    bool is_ack_required, is_exclusive;
    uint32_t prefetch_count;
    struct span arguments;  // Field table, content.
};
typedef void amqp09_consumer_fn(void *ctx, const struct amqp09_consumer_info *info);

// A place among the channels and consumers of one connection, which may change or end between two steps. It
// starts zeroed, must not move, and must be stepped to its end.
struct amqp09_cursor {
    struct map_cursor channels, consumers;
    uint16_t channel;  // The one that `consumers` is in.
};
// Does nothing for a session of another protocol.
void amqp09_cursor_open(struct amqp09_cursor *at, const struct session *session);
// Visits at most one channel or consumer, and returns false at the end. Either function may be NULL.
bool amqp09_cursor_step(struct amqp09_cursor *at, amqp09_channel_fn *on_channel, amqp09_consumer_fn *on_consumer,
                        void *ctx);
