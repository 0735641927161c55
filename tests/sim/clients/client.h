// SPDX-License-Identifier: Apache-2.0
// A simulated client. It may publish to a few routes and consume from one sink, over one connection at a
// time.
//
// What a client does, and what it expects, is the same in every protocol. A struct client_protocol turns that
// into bytes, and reports what the broker's bytes mean. Its functions append to `out`, which is sent at the
// end of the event.
#pragma once
#include "tests/sim/clients/run.h"

enum {
    CLIENT_ROUTES_MAX = 2,
    CLIENT_PENDING_MAX = 48,
    CLIENT_HELD_MAX = 512,
    CLIENT_PREFETCH_MAX = 40,
    BROKER_HEARTBEAT_S = 4,  // The broker's setting `heartbeat`, which an AMQP 1.0 client cannot change.
};

// The arguments of "%.*s" for a span.
#define TEXT_OF(span) (int)(span).len, (span).ptr ? (const char *)(span).ptr : ""

enum client_state {
    CLIENT_OFFLINE,
    CLIENT_OPENING,  // It logs in, or opens a new channel or session.
    CLIENT_OPEN,
    CLIENT_REOPENING,  // It has ended its channel or session, and waits for the answer.
    CLIENT_LEAVING,    // It has said goodbye or half-closed, and waits for the answer.
};

enum consumer_state { CONSUMER_NONE, CONSUMER_STARTING, CONSUMER_ACTIVE, CONSUMER_ENDING };

enum publishing { PUBLISH_CONFIRMED, PUBLISH_TRANSACTED, PUBLISH_UNCONFIRMED };

// What a client does now and then during the load.
enum habit {
    HABIT_UNSUBSCRIBE = 1 << 0,
    HABIT_STALL = 1 << 1,  // It does not read for a while.
    HABIT_END_SESSION = 1 << 2,
    HABIT_CLOSE = 1 << 3,
    HABIT_HALF_CLOSE = 1 << 4,
    HABIT_DROP = 1 << 5,  // It closes its socket without a goodbye.
    HABIT_RESET = 1 << 6,
    HABIT_VANISH = 1 << 7,     // The broker is told nothing.
    HABIT_FALL_MUTE = 1 << 8,  // It reads, but sends nothing any more.
    HABIT_TAKE_OVER = 1 << 9,  // It connects again while its MQTT connection is still open.
    HABITS_ALL = (1 << 10) - 1,
    HABITS_KEEPING_THE_SESSION = HABIT_UNSUBSCRIBE | HABIT_STALL,
};

// The workload chooses this.
struct client_style {
    const struct client_protocol *protocol;
    const char *user, *vhost;
    uint32_t node;  // 0: any, anew for each connection.
    uint32_t heartbeat_s;
    uint32_t habits;
    bool is_intruder;  // Its user may not do what it tries.
    bool has_quota;    // A quota may keep the broker from reading it, so its answers have no deadlines.

    const struct route *routes[CLIENT_ROUTES_MAX];
    uint32_t routes_count;
    enum publishing publishing;  // PUBLISH_TRANSACTED also puts acknowledgements into transactions.
    uint64_t transaction_ns;     // The longest time for which a transaction stays open.
    uint32_t rollback_one_in;
    uint32_t bursts;  // About so many times during the load, it publishes several messages.
    uint32_t burst_max;
    uint32_t transient_one_in;  // 0: all messages are persistent.
    bool has_reference;         // A stream publisher has a name, and sends unconfirmed messages again.

    const struct sink *sink;
    uint32_t prefetch;
    uint64_t think_ns;  // The longest time that it takes to settle a delivery.
    uint32_t outcomes;  // Bit i is set if it sometimes chooses outcome i.
    uint32_t batch;     // It settles nothing until it holds so many, or has waited for some seconds.
    bool is_auto_ack;
    bool uses_get;
    bool rejects_buffer;  // A poison message makes it reject all that it holds, cancel and close.
    bool takes_one;       // It unsubscribes after each message.

    struct {
        const char *client_id;  // NULL: the client's name.
        uint8_t version, publish_qos, subscribe_qos;
        bool is_persistent, retains, has_will;
        uint32_t will_delay_s;
    } mqtt;
};

// A message whose answer is outstanding.
struct publication {
    struct message *message;
    uint32_t route;   // Its index in the style.
    uint64_t number;  // How the broker's answer names it. The protocol may replace the message's id here.
    uint64_t sent_ns;
    bool is_sent;  // On this connection.
};

enum held_state { HELD_THINKING, HELD_UNCOMMITTED, HELD_COMMITTING };

// A delivery that is not settled yet.
struct held {
    struct message *message;  // NULL for an MQTT packet that only needs its answer again.
    uint64_t tag;
    uint64_t reading;  // The id of its subscription.
    uint64_t arrived_ns;
    enum held_state state;
    enum outcome outcome;
};

struct client_socket_slot {
    struct client *client;
    struct world_socket *socket;  // NULL if the slot is free.
    uint32_t node;
    uint64_t node_starts;
};

struct client {
    struct run *run;
    uint32_t index;
    char name[TOPOLOGY_NAME_BYTES];
    struct client_style style;
    void *wire;  // The protocol's state.

    enum client_state state;
    uint32_t epoch;  // Rises when a session or a connection ends, which cancels its timers.
    struct client_socket_slot slots[2];
    struct client_socket_slot *current;  // NULL while it is offline.
    struct client_socket_slot *former;   // The connection that the current one takes over, or NULL.
    struct buf in, out;
    struct buf partial, scratch;  // For the protocol: a delivery that is arriving, and anything else.
    uint64_t connected_ns, state_ns;
    uint64_t heard_ns;  // The last input, or the end of a stall.
    uint64_t sent_ns, heartbeat_ns;
    uint64_t reading_ns;  // The end of the last stall.
    bool is_stalled, is_mute, is_half_closed;
    bool may_be_closed;  // It has given the broker a reason.
    bool is_connect_due;

    struct publication pending[CLIENT_PENDING_MAX];
    uint32_t pending_count;
    uint32_t probes_due;  // Bit i is set if route i still needs its last message.
    uint64_t probes_ns;   // Not before this time, so that a full queue does not use up the ledger.
    bool is_commit_due, is_committing, is_rolling_back;
    uint64_t commit_ns;
    uint64_t held_up_ns;        // When a request of its own was last seen waiting for a crashed node.
    uint64_t behind_chunks_ns;  // When a publish was last seen waiting behind another stream's chunks.

    enum consumer_state consumer;
    uint64_t consumer_ns;  // When that state was entered.
    struct reading reading;
    struct held held[CLIENT_HELD_MAX];
    uint32_t held_count;
    struct buf settled;  // A struct held for each delivery that this session has removed from its queue.
    bool has_consumed;   // In this session.
    bool has_kept_held;  // It has once subscribed while it held deliveries of an earlier subscription.
    bool is_settle_due;
};

struct client_protocol {
    const char *name;
    enum world_port port;
    size_t wire_bytes;
    // The broker closes a client that has been silent for this share of its heartbeat interval, in percent.
    uint32_t silence_percent;
    uint32_t heartbeat_percent;  // The longest silence of the broker, likewise.
    bool keeps_deliveries;       // They can still be settled after their subscription has ended.
    bool has_final_goodbye;      // The answer to an orderly end says that earlier settlements are applied.
    bool has_own_credit;         // The protocol checks the credit itself.

    void (*log_in)(struct client *c);  // Ends with client_opened.
    // Handles the frame at the front of `input`, and returns its size, or 0 if it is not complete.
    size_t (*read)(struct client *c, struct span input);
    void (*heartbeat)(struct client *c);
    void (*close)(struct client *c);  // Ends with client_closed, or with the end of the input.
    void (*publish)(struct client *c, struct publication *p, struct span body);
    void (*subscribe)(struct client *c);    // Ends with client_subscribed.
    void (*unsubscribe)(struct client *c);  // Ends with client_unsubscribed.

    // The rest may be NULL.
    void (*settle)(struct client *c, const struct held *h);
    bool (*can_publish)(const struct client *c, uint32_t route);
    void (*commit)(struct client *c, bool is_rollback);  // Ends with client_committed.
    void (*end_session)(struct client *c);               // Ends with client_session_ended.
    void (*replenish)(struct client *c);                 // Grants credit. It is called after each event.
    void (*tick)(struct client *c);
    bool (*is_idle)(const struct client *c);
    bool (*is_getting)(const struct client *c);  // A request for one message has no answer yet.
    void (*disconnected)(struct client *c, bool is_orderly);
    void (*intrude)(struct client *c);  // Tries to empty or delete the sink.
};
extern const struct client_protocol client_amqp09, client_amqp10, client_stream, client_mqtt, client_stomp;

// ---- client.c: the connection ----

struct client *client_create(struct run *run, const struct client_style *style);
void client_destroy(struct client *c);
void client_enter_phase(struct client *c);
void client_tick(struct client *c);
void client_end_event(struct client *c);  // Does what has become possible, and sends `out`.
// Calls `fn` after `delay_ns`, with the client and its present epoch.
void client_after(struct client *c, uint64_t delay_ns, void (*fn)(struct sim *s, void *arg, uint64_t epoch));
void client_move(struct client *c, enum client_state next);
// Ends the connection by HABIT_DROP, HABIT_RESET, HABIT_VANISH or HABIT_TAKE_OVER.
void client_hang_up(struct client *c, enum habit how);
void client_close(struct client *c);
void client_log(const struct client *c, const char *format, ...) __attribute__((format(printf, 2, 3)));
void client_violation(const struct client *c, const char *format, ...) __attribute__((format(printf, 2, 3)));

// For protocols.
void client_opened(struct client *c);
void client_session_ended(struct client *c);  // The protocol opens the next one.
void client_closed(struct client *c);
// The broker has refused something, which ends the connection.
void client_refused(struct client *c, const char *format, ...) __attribute__((format(printf, 2, 3)));

static inline bool client_can_act(const struct client *c)
{
    return c->state == CLIENT_OPEN && !c->is_mute && !c->is_committing;
}

static inline bool client_is_transacted(const struct client *c)
{
    return c->style.publishing == PUBLISH_TRANSACTED;
}

static inline bool client_reads_stream(const struct client *c)
{
    return c->style.sink && c->style.sink->kind == SINK_STREAM;
}

// ---- client_habits.c ----

void client_start_habits(struct client *c);
// Now and then the client misbehaves within the next few milliseconds.
void client_may_misbehave(struct client *c, uint64_t one_in);
void client_stall(struct client *c, uint64_t duration_ns);
void client_resume(struct client *c);

// ---- client_publish.c ----

void client_start_bursts(struct client *c);
// Returns the message, or NULL if the client cannot publish now. `size` 0 lets it choose.
struct message *client_publish(struct client *c, uint32_t route, uint32_t size);
void client_send_due(struct client *c);
void client_commit_soon(struct client *c);
void client_end_publishing(struct client *c, bool is_orderly);

// For protocols. The first answers the publications with these numbers.
void client_answered(struct client *c, uint64_t first, uint64_t last, bool is_confirmed);
void client_route_lost(struct client *c, uint32_t route);  // Its publications will get no answer.
void client_committed(struct client *c);

// ---- client_consume.c ----

void client_subscribe(struct client *c);
void client_unsubscribe(struct client *c);
void client_settle_soon(struct client *c);
void client_end_consuming(struct client *c, bool is_orderly, uint64_t linger_ns);
void client_commit_settlements(struct client *c);
void client_end_transaction(struct client *c);
uint32_t client_count_held(const struct client *c);  // Of the present subscription.

// For protocols.
void client_subscribed(struct client *c);
struct message *client_delivered(struct client *c, const struct delivery *d);
void client_hold(struct client *c, struct message *m, uint64_t tag);
void client_unsubscribed(struct client *c);
void client_cancelled(struct client *c, const char *why);  // By the broker.

// ---- workload_pace.c ----

void pace_check_delivery(struct client *c, const struct message *m);  // Only if the run has `pace`.

// ---- workload_poison.c ----

void poison_delivered(struct client *c, const struct message *m);  // The client will never settle it.

// ---- workload_quotas.c ----

void quotas_check_confirm(struct client *c, const struct publication *p);  // Only if the run has `quotas`.
void quotas_check_blocked(struct client *c, struct span reason);           // Of connection.blocked.

// ---- client_checks.c ----

void client_check_deadlines(struct client *c);
// The broker has ended something. That is a violation unless a fault or the client has given it a reason.
void client_check_reason(struct client *c, const char *what);
// Whether a temporary subscription has ended since it was routed a message of the transaction that is being
// committed. Its queue may have been declared again, which fails the commit (docs/reference/amqp.md).
bool client_commits_to_replaced_queue(const struct client *c);
// Each of these appends to `why` if it returns false.
bool client_is_subscribed(const struct client *c, struct buf *why);
bool client_is_at_rest(const struct client *c, struct buf *why);
bool client_has_left(const struct client *c, struct buf *why);
