// SPDX-License-Identifier: Apache-2.0
// One stream protocol connection, as the files of this folder share it.
//
// Commands are handled strictly in order. One that cannot be finished at once makes the connection wait, and
// the frames behind it stay in the input buffer. Deliveries and confirms go on meanwhile.
//
// Thread: the worker's.
#pragma once
#include "node/base/map.h"
#include "node/base/units.h"
#include "node/protocol/stream/output.h"
#include "node/protocol/stream/server.h"

enum {
    // No further chunk is added to the output while this much of it is unsent.
    CLIENT_DELIVERY_WINDOW_BYTES = 1 << 20,
    // A larger input buffer is freed when it is empty and nothing is unconfirmed.
    CLIENT_INPUT_KEEP_BYTES = 4 << 10,
    CLIENT_NAME_MAX = 255,  // Of a stream or an exchange.
};

struct stream_server {
    struct stream_server_config config;
    struct list due;  // stream_client.due_link
    struct stream_endpoints *endpoints;
    struct consumer_groups *groups;
    uint64_t code_counts[STREAM_CODE_NO_PUBLISHER + 1];
};

enum client_state {
    CLIENT_AWAITS_PROPERTIES,
    CLIENT_AWAITS_HANDSHAKE,
    CLIENT_AWAITS_LOGIN,
    CLIENT_AWAITS_TUNE,
    CLIENT_AWAITS_OPEN,
    CLIENT_OPEN,
    CLIENT_REFUSING,  // A refusal is held back for a few seconds, to slow down password guessing.
    CLIENT_CLOSING,   // We sent Close and wait for its answer.
    CLIENT_CLOSED,
};

// After every wait but that for an answer, the command that caused it is handled again from the start.
enum client_wait {
    CLIENT_WAITS_NOT,
    CLIENT_WAITS_FOR_ANSWER,    // The command has been started elsewhere.
    CLIENT_WAITS_FOR_BARRIER,   // For a read barrier on the metadata store.
    CLIENT_WAITS_FOR_ACCESS,    // For a back end to decide on a permission.
    CLIENT_WAITS_FOR_LEADER,    // Metadata: a stream is electing one.
    CLIENT_WAITS_FOR_CAPACITY,  // Publish: too much is unconfirmed.
    CLIENT_WAITS_FOR_ALARM,     // Publish: a resource alarm is in effect.
    CLIENT_WAITS_FOR_OUTPUT,    // The client does not read its answers.
};

// The command that is being handled.
struct client_request {
    enum stream_key key;
    uint32_t correlation;
    bool has_barrier;            // A read barrier has passed, or failed, since the command arrived.
    uint64_t leader_until_ns;    // When Metadata stops waiting for leaders; 0 before it has waited.
    uint64_t access_until_ns;    // When it stops waiting for back ends; 0 before it has waited.
    uint32_t asked_checks;       // Of this attempt, if a back end decides on them.
    struct stream_query *query;  // What it waits for, if that is a query.
    enum stream_code success;    // Its response code if the broker's operation succeeds.
};

struct stream_client {
    struct session session;
    struct stream_server *server;
    struct client_socket *socket;  // NULL once it is gone.
    struct list due_link;
    enum client_state state;
    enum client_wait wait;
    struct client_request request;
    bool is_lent;  // The broker or the metadata store will call back, so the struct must outlive its socket.
    bool is_reading;
    bool has_input_ended;
    bool has_ignored_offset;  // A StoreOffset was ignored and logged.

    struct buf input;        // Frames that wait, or the beginning of one.
    uint64_t input_charged;  // To BUDGET_INPUT.
    size_t skip_bytes;       // What is still to come of a frame that is too large.
    struct stream_output output;
    uint32_t frame_max;  // Of incoming frames.
    uint32_t heartbeat_s;
    uint16_t deliver_version;
    enum stream_code refusal;  // In CLIENT_REFUSING.
    struct buf subject;        // The name of what the broker is creating or deleting, for the log.
    struct buf properties;     // The client's, as an AMQP 0-9-1 field table.

    // Monotonic times.
    uint64_t state_until_ns;   // The handshake step, the refusal or the closing ends; UINT64_MAX when open.
    uint64_t wait_until_ns;    // The wait ends or fails; UINT64_MAX if it has no limit.
    uint64_t update_until_ns;  // The oldest unanswered ConsumerUpdate is overdue; UINT64_MAX without one.
    uint64_t received_ns, sent_ns;
    uint64_t received_frames, writes;

    struct map publishers;      // By id.
    uint64_t unconfirmed;       // Entries of all publishers.
    struct map subscriptions;   // By id.
    struct list deliverable;    // Subscriptions that may have a chunk to send, in the order of their turn.
    uint32_t last_correlation;  // Of our own requests.
};

// ---- client.c ----

uint64_t client_now(const struct stream_client *c);
struct budget *client_budget(const struct stream_client *c);
// Continues after a wait, and sends chunks.
void client_run(struct stream_client *c);
void client_mark_due(struct stream_client *c);
// Ends the current wait. The connection continues in the server's next turn.
void client_resume(struct stream_client *c);
// Ends a wait during which the connection was lent. Returns false if it has closed, and may have been freed.
bool client_take_back(struct stream_client *c);

// Ends a frame that was begun in `c->output.frames`, and has it sent.
void client_send(struct stream_client *c, size_t at);
// Begins the response to the current request.
size_t client_begin_response(struct stream_client *c, enum stream_code code);
// Counts a code that is sent in another frame than a response.
void client_count_code(struct stream_client *c, enum stream_code code, uint32_t times);
// Sends a response to the current request that has only a code.
void client_respond(struct stream_client *c, enum stream_code code);

// ---- lifecycle.c ----

void client_enter(struct stream_client *c, enum client_state state);
// Closes the socket once the output has been written. `problem` is logged unless it is NULL.
void client_disconnect(struct stream_client *c, const char *problem);
// Answers a bad frame with a Close command, if the handshake is over, and then closes the connection.
void client_fail(struct stream_client *c, enum stream_code code, const char *reason);
// Answers the current request after a delay, and then closes.
void client_refuse(struct stream_client *c, enum stream_code code);
uint64_t client_deadline(const void *connection);
void client_tick(void *connection);
bool client_hangup(void *connection, enum hangup how);

// ---- access.c ----

// Starts a read barrier, after which the command is handled again. Returns false if there has been one.
bool client_barrier_first(struct stream_client *c);
// Call it after a permission check has failed. True: the command is handled again when a back end has
// decided.
MUST_USE bool client_waits_for_access(struct stream_client *c);
bool client_may(struct stream_client *c, enum broker_access access, enum access_subject subject,
                struct span name);
// Like client_may, but it logs a refusal, or else makes the command wait. `kind` is "queue" or "exchange".
bool client_require(struct stream_client *c, enum broker_access access, const char *kind, struct span name);
// Returns the id of the stream in the connection's vhost, or 0.
uint64_t client_lookup(struct stream_client *c, struct span name);
// Checks the permission and finds the stream. Returns false if the command has to wait.
// Otherwise `code` is STREAM_CODE_OK, ACCESS_REFUSED or NO_STREAM.
bool client_find_stream(struct stream_client *c, enum broker_access access, struct span name,
                        uint64_t *stream, enum stream_code *code);
// Ends the publishers and subscriptions of a stream and tells the client with MetadataUpdate.
void client_drop_stream(struct stream_client *c, uint64_t stream, struct span name);

// ---- the commands ----

typedef void client_command_fn(struct stream_client *c, const struct stream_command *command);

// handshake.c
client_command_fn handle_peer_properties, handle_sasl_handshake, handle_sasl_authenticate, handle_tune,
    handle_open, handle_command_versions;
void client_login_done(struct session *session, enum login_result result);
void client_access_answered(struct session *session);

// publishers.c
client_command_fn handle_declare_publisher, handle_delete_publisher, handle_publish;
// Ends those of one stream, or all if `stream` is 0. Returns how many.
uint32_t publishers_drop(struct stream_client *c, uint64_t stream);
// Drops the streams that the user may no longer write to.
void publishers_check_access(struct stream_client *c);
void publishers_visit(struct stream_client *c, const struct stream_server_visitor *visitor, void *ctx);

// subscriptions.c; the functions are like those of publishers.
client_command_fn handle_subscribe, handle_unsubscribe, handle_credit, handle_consumer_update;
uint32_t subscriptions_drop(struct stream_client *c, uint64_t stream);
void subscriptions_check_access(struct stream_client *c);
void subscriptions_visit(struct stream_client *c, const struct stream_server_visitor *visitor, void *ctx);
// The cursor_step of struct session_protocol, for a cursor in `subscriptions`.
bool subscriptions_cursor_step(struct channel_cursor *at, channel_info_fn *on_channel,
                               consumer_info_fn *on_consumer, void *ctx);
// Sends chunks, one of each subscription in turn, until credit, chunks or the window run out.
void subscriptions_deliver(struct stream_client *c);

// queries.c
client_command_fn handle_query, handle_store_offset;
struct stream_start client_start_of(const struct stream_command *command);

// metadata.c
client_command_fn handle_metadata, handle_route, handle_partitions;

// declare.c
client_command_fn handle_create, handle_delete, handle_create_super_stream, handle_delete_super_stream;
