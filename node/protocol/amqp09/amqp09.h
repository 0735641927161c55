// SPDX-License-Identifier: Apache-2.0
// AMQP 0-9-1 on one worker: what its connections share, and what the rest of the node may ask about them.
//
// Thread: the worker's, for everything. Other threads post to the worker.
#pragma once
#include "node/base/metrics.h"
#include "node/session/session.h"

struct amqp09;
struct amqp09_client;
struct connection_set;

struct amqp09_config {
    struct session_service *sessions;
    struct connection_set *connections;
    bool (*pass_on)(struct client_socket *socket);  // client_socket_pass_on, or NULL.
    enum metrics_protocol metrics;
    uint64_t rng_seed;  // For generated names.
    // Strings are borrowed for the life of the service.
    uint64_t max_message_size;                    // Bytes of body; 0: LIMIT_MESSAGE_BYTES_DEFAULT.
    uint16_t channel_max;                         // 0: no limit.
    uint32_t frame_max;                           // 0: no limit, else >= 4096.
    uint32_t initial_frame_max;                   // Until tune-ok. 0: the usual 8192.
    uint16_t heartbeat_s;                         // Suggested to clients.
    uint32_t handshake_timeout_ms;                // 0: 10,000.
    bool has_consumers_max;                       // Whether the next field applies.
    uint32_t consumers_max;                       // Per channel.
    uint32_t default_prefetch;                    // Of a new channel. 0: no limit.
    bool is_default_prefetch_global;
    uint32_t transaction_messages_max;            // 0: no limit.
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
