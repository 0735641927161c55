// SPDX-License-Identifier: Apache-2.0
// One MQTT connection and its session, as the files of this folder see them. Owner thread: the worker's.
//
// A request that has to wait is a chain of steps. mqtt_wait names the next step, a callback calls
// mqtt_resume, and the step runs in the next turn. No further packet is handled meanwhile. A client outlives
// its socket until every callback has come and its session is stored.
#pragma once
#include "node/base/mem.h"
#include "node/broker/exchanges.h"
#include "node/broker/vhosts.h"
#include "node/protocol/mqtt/service.h"
#include "node/session/subscription.h"
#include "proto/mqtt/packet.h"
#include "proto/mqtt/topic.h"
#include <stdlib.h>

typedef void mqtt_step_fn(struct mqtt_client *c);

// A queue that the client consumes from: one of its session's own, or that of a shared subscription.
struct mqtt_source {
    struct subscription consumer;
    struct mqtt_client *client;
    struct mqtt_subscription *shared;  // NULL for a queue of the session, and after UNSUBSCRIBE.
    uint64_t untaken_bytes;            // Of deliveries that the socket has not taken.
    struct queue_wait wait;            // For acknowledgements, or for the end of the consumer.
    struct buf shared_filter;
    bool is_syncing, is_synced;  // The wait for acknowledgements is under way, or has just ended.
    bool is_abandoned;
};

struct mqtt_subscription {
    struct list link;  // mqtt_client.subscriptions
    struct mqtt_client *client;
    struct mqtt_terms terms;  // The filter lies behind this struct.
    bool lacks_binding;       // The session is being resumed, and its queue was gone.
    bool is_restored;         // resume.c has looked at its binding.
    bool wants_retained;      // The retained messages are still to be sent.
    bool is_scanning;         // A wildcard is being matched against them.
    struct map_cursor retained;
    struct mqtt_node *node;      // Set if the subscription is direct.
    struct list direct_link;     // In that node.
    struct mqtt_source *source;  // Set if it is shared.
};

struct mqtt_client {
    struct session session;
    struct mqtt_service *service;
    struct client_socket *socket;  // NULL once it is gone.
    struct list due_link;

    // connection.c
    struct buf in, out;
    size_t in_pos;       // So much of `in` has been handled.
    size_t out_pos;      // The socket has taken so much of `out`.
    size_t reply_bytes;  // About how much of `out` is not messages.
    uint64_t in_charged, partial_charged, out_charged;
    uint64_t kept_charged;  // For its id, its will and its topic aliases.
    uint64_t packets_in, packets_out;
    uint64_t deadline_ns;
    uint64_t check_at_ns;  // When to look at the memory that it holds or waits for. UINT64_MAX: never.
    uint64_t moved_at_ns;  // When it last took output, or began to be watched.
    uint64_t heard_at_ns;  // When it last sent something, or was held back.
    mqtt_step_fn *step;
    uint64_t step_needs;  // The step waits until `saved` has reached this.
    enum rc rc;           // As given to mqtt_resume.
    uint16_t code;        // The reply code of a broker's operation.
    bool is_waiting;      // For mqtt_resume.
    bool is_held;         // Input waits for something other than more input.
    bool is_open;         // CONNACK has accepted it.
    bool has_broken_protocol;
    bool has_hung_up, is_input_ended, is_closed, is_released;

    // connect.c
    struct mqtt_request *request;  // The CONNECT, SUBSCRIBE or UNSUBSCRIBE that is being handled.
    char *id;                      // The client id.
    struct mqtt_key key;
    struct mqtt_client *same_key;
    uint64_t nonce;                 // Random and not 0. It names the connection in the cluster.
    uint64_t publisher_number;      // As in struct mqtt_message.
    uint8_t version;                // 0 before CONNECT.
    enum metrics_protocol metrics;  // That of its version.
    uint16_t keep_alive_s;
    uint32_t expiry_s, packet_bytes_max;
    uint32_t window;  // The most unacknowledged deliveries.
    struct buf will;
    bool is_registered;  // In mqtt_service.clients.
    bool is_claiming;
    bool is_refused;  // Its login has failed, and CONNACK is sent at the deadline.

    // session_state.c
    bool is_stored;           // The session has a record, which this connection has owned.
    bool is_saving;           // A write of the record has no answer yet.
    uint8_t final_writes;     // Attempts to mark it as offline.
    uint64_t changes, saved;  // Count the changes of the state, and those that are stored.
    uint64_t saving;

    // publish.c
    struct publisher *publisher;  // NULL until the first PUBLISH.
    struct buf acks;              // struct ack, from acks_pos on, in the order of the packets.
    size_t acks_pos;
    struct map receipts;       // Packet id -> struct receipt: QoS 2 messages that have not been released.
    struct buf *aliases;       // topic_aliases_max of them, or NULL.
    uint64_t serial;           // Of the last message id.
    struct buf allowed_topic;  // The user may publish to it while permissions have `allowed_version`.
    uint64_t allowed_version;
    bool is_full;
    bool has_retained;  // The PUBLISH at the front of the input has been stored as retained.
    bool has_barrier;   // It has passed a read barrier.

    // subscribe.c
    struct list subscriptions;
    uint32_t subscriptions_count, retained_due;
    struct mqtt_source *own[MQTT_SESSION_QUEUES];  // By QoS. NULL while the session has no such queue.
    struct map sources;                            // All of them, by address.
    uint32_t ending_sources;

    // deliver.c and flights.c
    struct list unsent, flights;  // struct mqtt_flight
    struct map flights_by_id;
    uint64_t unsent_bytes;
    uint32_t sent_count;  // Flights that count against `window`.
    uint32_t inherited_count;
    struct map inherited;  // The fingerprints that the inherited flights had at first.
    struct map
        own_aliases;  // Topic -> the alias that the client has been given for it, as a number in the pointer.
    uint32_t own_aliases_max;
    uint16_t last_id;
    bool has_releases;  // A flight may be ready for its PUBREL.
    bool has_untaken, is_paused;
    bool is_starved;              // A delivery waits for the worker's share of output.
    uint64_t last_direct;         // The number of the last message that reached a direct subscription.
    uint64_t waiting_direct;      // About how many such messages are in `out`,
    uint64_t waiting_since_turn;  // and since when.
};

struct mqtt_request {
    struct buf bytes;
    struct mqtt_packet packet;  // Points into `bytes`.

    struct mqtt_terms terms;  // Of the subscription that is being made, restored or given up.
    uint32_t attempts;        // At the session, or at that subscription.

    // CONNECT
    struct buf vhost;
    bool is_present;
    uint32_t allowed_count;    // So many stored subscriptions are known to be allowed,
    uint64_t allowed_version;  // in this version of the record.

    // SUBSCRIBE and UNSUBSCRIBE
    struct reader filters;
    struct mqtt_subscription *joining;  // A shared subscription that is not granted yet.
    struct mqtt_source *left;           // Of the shared subscription that is being given up.
    struct buf reasons;
    bool is_unauthorized;
};

static inline struct broker_caller mqtt_caller(const struct mqtt_client *c)
{
    struct broker_caller caller = session_caller(&c->session);
    caller.client_id = c->id;
    return caller;
}

// ---- connection.c ----

extern const struct protocol mqtt_wire;
void mqtt_clients_turn(struct mqtt_service *s);
void mqtt_schedule(struct mqtt_client *c);
void mqtt_wait(struct mqtt_client *c, mqtt_step_fn *step);
void mqtt_resume(struct mqtt_client *c, enum rc rc);
// Names the next step for a wait whose callback may never come. The step runs after mqtt_unblock.
void mqtt_block(struct mqtt_client *c, mqtt_step_fn *step);
void mqtt_unblock(struct mqtt_client *c);  // Harmless if it is not blocked.
// As session_must_wait. If it returns true, the step runs once the back end has answered.
MUST_USE bool mqtt_must_wait(struct mqtt_client *c, mqtt_step_fn *step);
broker_done_fn mqtt_broker_done;  // These two call mqtt_resume.
meta_done_fn mqtt_meta_done;
// A packet has been appended to `out`, which had the length `before`.
void mqtt_replied(struct mqtt_client *c, size_t before);
void mqtt_output_added(struct mqtt_client *c);
bool mqtt_output_is_full(const struct mqtt_client *c);
// Charges memory that it keeps until it ends. Returns false if it now keeps more than it may.
MUST_USE bool mqtt_keep(struct mqtt_client *c, uint64_t bytes);
// It has begun to hold much memory, or to wait for some.
void mqtt_watch(struct mqtt_client *c);
// Ends the connection, with a CONNACK or a DISCONNECT unless the reason is MQTT_SUCCESS. It frees nothing.
void mqtt_close(struct mqtt_client *c, enum mqtt_reason reason, const char *why);
void mqtt_request_free(struct mqtt_client *c);

// ---- listing.c ----

const struct session_protocol *mqtt_session_protocol(uint8_t version, bool is_websocket);

// ---- connect.c ----

void mqtt_connect(struct mqtt_client *c);
void mqtt_login_done(struct session *session, enum login_result result);
void mqtt_refuse_login(struct mqtt_client *c);  // Once `is_refused` has lasted until the deadline.
void mqtt_disconnect(struct mqtt_client *c, const struct mqtt_packet *p);
void mqtt_lose_session(struct mqtt_client *c);
void mqtt_unregister(struct mqtt_client *c);

// ---- session_state.c ----

// Whether the user may take over what exists under the client id. If not, it has closed the connection, or
// waits for a back end and will then run the step again.
MUST_USE bool mqtt_session_is_allowed(struct mqtt_client *c, mqtt_step_fn *step);
// Takes over or replaces the stored session, and then runs mqtt_accept.
void mqtt_session_begin(struct mqtt_client *c);
void mqtt_accept(struct mqtt_client *c);
// Notes a change of the state. It is stored once `saved` has reached the result.
uint64_t mqtt_session_changed(struct mqtt_client *c);
// Runs the step once the present state is stored.
void mqtt_session_save_then(struct mqtt_client *c, mqtt_step_fn *step);
void mqtt_session_turn(struct mqtt_client *c);
// For a closed client. Returns true once there is nothing left to store.
bool mqtt_session_end(struct mqtt_client *c);

// ---- publish.c ----

// Returns false if the packet has to wait, and is to be passed again.
MUST_USE bool mqtt_handle_publish(struct mqtt_client *c, const struct mqtt_publish *p,
                                  struct span later_input);
MUST_USE bool mqtt_handle_pubrel(struct mqtt_client *c, uint16_t id);
void mqtt_acks_send(struct mqtt_client *c);
void mqtt_receipts_put(const struct mqtt_client *c, struct buf *to);
void mqtt_receipts_load(struct mqtt_client *c, struct span stored);
void mqtt_publish_deinit(struct mqtt_client *c);

// ---- subscribe.c ----

void mqtt_handle_filters(struct mqtt_client *c);  // The request is a SUBSCRIBE or an UNSUBSCRIBE.
// Whether the client may have the subscription and, unless it is direct, its binding.
bool mqtt_subscription_is_allowed(struct mqtt_client *c, const struct mqtt_terms *t, bool is_direct);
struct mqtt_subscription *mqtt_subscription_add(struct mqtt_client *c, const struct mqtt_terms *t);
void mqtt_subscription_free(struct mqtt_subscription *sub);
// Makes sure that the client consumes from the subscription's queue. Returns false if it cannot.
MUST_USE bool mqtt_subscription_consume(struct mqtt_subscription *sub);

// ---- bindings.c ----

// These return NULL if the queue or the vhost does not exist.
const struct broker_queue *mqtt_queue_of(struct mqtt_client *c, const struct mqtt_terms *t);
const struct broker_queue *mqtt_session_queue(struct broker_vhost *v, struct span client_id, uint8_t qos);
// These work on the request's terms, and then run the step. The vhost must exist.
void mqtt_declare(struct mqtt_client *c, mqtt_step_fn *step);
void mqtt_bind(struct mqtt_client *c, mqtt_step_fn *step);
// Whether the subscription's queue is gone, or is bound with another form of the key than `t` asks for.
bool mqtt_needs_binding(struct mqtt_client *c, const struct mqtt_terms *t);
// A binding is stale if it has a key of the request's filter and no subscription of the session needs it.
bool mqtt_has_stale_binding(struct mqtt_client *c);
// Removes one, and then runs the step. Returns false if there is none.
MUST_USE bool mqtt_unbind_stale(struct mqtt_client *c, mqtt_step_fn *step);
// Appends a subscription for each binding of the session's queues.
void mqtt_adopt_bindings(struct mqtt_client *c, struct buf *subscriptions);

// ---- resume.c ----

// Consumes from the queues of the subscriptions that a session has inherited, and then runs mqtt_accept.
void mqtt_subscriptions_resume(struct mqtt_client *c);

// ---- deliver.c ----

// `shared` is NULL for a queue of the session. `qos` is that in its name, or else 1.
struct mqtt_source *mqtt_source_start(struct mqtt_client *c, const struct broker_queue *q,
                                      struct mqtt_subscription *shared, uint8_t qos);
// With `is_abandoned`, the queue of a shared subscription is deleted if this was its last member.
void mqtt_source_end(struct mqtt_source *source, enum queue_end cause, bool is_abandoned);
// Appends a PUBLISH to the output, with a topic alias if the client takes them.
void mqtt_send_publish(struct mqtt_client *c, const struct mqtt_publish *p);
void mqtt_deliver_direct(struct mqtt_client *c, struct span exchange, const struct mqtt_message *m);
void mqtt_deliveries_turn(struct mqtt_client *c);

// ---- flights.c ----

// Where a delivery came from. `source` is NULL for a retained message.
struct mqtt_origin {
    struct mqtt_source *source;
    uint64_t number;
    uint64_t fingerprint;  // Recognizes the message when it is delivered again. 0 if nothing will.
    bool is_redelivered;
    bool is_unique;  // No other message has its fingerprint.
};
void mqtt_settle(const struct mqtt_origin *origin, enum queue_settle how);
// Sends a PUBLISH at QoS 1 or 2 as soon as it may, and gives it its packet id.
void mqtt_flight_start(struct mqtt_client *c, struct mqtt_publish *p, const struct mqtt_origin *origin);
void mqtt_handle_ack(struct mqtt_client *c, const struct mqtt_packet *p);  // PUBACK, PUBREC or PUBCOMP.
void mqtt_flights_turn(struct mqtt_client *c);
void mqtt_flights_forget_source(struct mqtt_client *c, const struct mqtt_source *source);
void mqtt_flights_put(const struct mqtt_client *c, struct buf *to);
void mqtt_flights_load(struct mqtt_client *c, struct span stored);
void mqtt_flights_deinit(struct mqtt_client *c);
