// SPDX-License-Identifier: Apache-2.0
// Queues in the simulator: what sim_queue.c (nodes, books) and sim_queue_client.c (channels) share.
#pragma once
#include "node/queue/wire/queue_parts.h"
#include "tests/sim/sim_observe.h"

enum { SIM_CONSUMERS = 4 };  // 0 is for gets.

struct channel;

struct sim_delivery {
    struct queue_session_id session;
    uint32_t consumer;
    uint64_t number;
    bool is_transactional;
};

// What is known of one message. Ids count from 1 per queue.
struct message {
    uint64_t index, term;     // Its entry, once committed.
    uint32_t publisher, number;  // Channel, and which of its publishes.
    uint32_t size;
    bool is_confirmed, is_rejected;
    bool is_purged;           // A purge was committed behind it: it may be gone.
    uint32_t deliveries;
    struct sim_delivery last;  // Of those that were not void when they arrived.
    bool was_unflagged;       // It has had a delivery without the redelivered flag.
    uint32_t acquired;        // As of the last delivery.
    struct channel *owner;    // Holds it unsettled.
    struct channel *settler;  // Has acknowledged or discarded it.
    bool is_discarded;        // By `settler`.
    uint64_t published_at;
    uint64_t expires_at;      // Not before this; UINT64_MAX: never.
    bool is_forwarded, has_reached_exchange;  // As a dead letter.
    uint64_t due_at;          // It is not seen before this; 0: it has no delay.
    int64_t stamp_ms;         // Of its entry.
    uint32_t message_id;      // The id of the first message with the same message-id property.
    uint32_t annotation;      // The value of the last modification that was committed for it; 0: none.
    uint32_t same_id;         // The next of those; 0: none.
};

struct book {
    uint32_t slot;
    struct message *messages;
    uint32_t count, cap;
    struct queue_settings settings;
    bool has_delays;
    bool has_credit;            // Some consumers run by absolute credit, and some settles modify their messages.
    struct buf modifications;   // By their value, from 1 (sim_queue_credit.c).
    struct channel *drainer;
    struct queue_fsm state;  // What is committed (sim_queue_early.c).
    bool has_state;
    struct buf void_ranges;
};

struct held {
    uint32_t consumer;
    uint64_t number, log_number;
    uint32_t message;
};

struct sim_consumer {
    uint32_t id;            // 0: unused (but for the first: gets).
    bool is_no_ack, is_ready, is_cancelled;
    bool is_counted;        // It runs by absolute credit,
    uint32_t credit;        // of which this much is left.
    uint32_t prefetch, held;
    uint64_t last;          // Delivery number.
    uint64_t untaken;       // Bytes not yet said to be taken.
    struct map fifo;        // Publisher -> number of its latest first delivery.
};

struct sim_forecast {
    enum { FORECAST_NONE, FORECAST_ASKED, FORECAST_ANSWERED } state;
    struct queue_session_id session;
    uint64_t seq[QUEUE_STREAMS];  // The commands that it is to count.
    uint32_t attach;
    uint64_t ready, published;  // The answer, and how much the channel had published by then.
    uint64_t least, most;       // The lowest and the highest answer that would be right.
};

struct channel {
    struct sim_node *node;
    uint64_t incarnation;
    struct book *book;
    uint32_t number;
    struct queue_session *session;  // NULL: closed or dead.
    bool is_publisher, is_consumer, is_getter, is_transactional;
    bool is_broken;         // Its node died, or was declared down: what it held has gone back, what it said
                            // may be lost.
    bool is_open;           // Its session's open was committed.
    uint64_t opened_counter;  // Of the session whose open was committed last.
    bool is_closed, is_ended;
    bool is_paused;
    uint32_t rush_left;     // It acknowledges at once, and shortly before this many more deliveries its leader fails.
    uint64_t busy_until;    // It settles nothing before, and so may hold its deliveries across an election.
    bool is_rushing;
    uint64_t interval;
    struct buf published;   // u32 message ids, by sequence from 1.
    uint64_t settled;       // Sequence up to which there are outcomes.
    struct sim_consumer consumers[SIM_CONSUMERS];
    uint32_t next_consumer;
    struct buf held;        // struct held.
    uint64_t tokens, tokens_answered;
    uint32_t infos;         // Questions not answered.
    struct sim_forecast forecast;
};

struct queue_state {
    struct book *books[SIM_GROUPS_MAX];
    struct channel **channels;
    uint32_t channels_count, channels_cap;
    uint32_t channels_target;
    uint64_t interval;
    uint64_t down_timeout_ms;
    uint64_t big_one_in, purge_one_in;
    bool is_closing;        // Last phase: everything is drained.
    uint64_t clock_ahead_until;  // When the wall clocks were last too far ahead; 0: never.
    struct sim_forwarder *forwarders;
};

static inline struct queue_state *queue_state(const struct sim *s)
{
    return s->queue_state;
}
struct queue_service *sim_queue_service(const struct sim_node *n);
struct queue_target sim_queue_target(const struct sim *s, uint32_t slot);

// sim_queue_client.c
void sim_channels_start(struct sim *s);
struct channel *sim_channel_open(struct sim *s, struct sim_node *n, struct book *b);
void sim_channel_drain(struct channel *c);   // From now on it only consumes.
void sim_channel_close(struct channel *c);
void sim_channels_node_down(struct sim_node *n);
bool sim_channel_is_level(const struct channel *c);  // Everything it published has an outcome.
void sim_channels_free(struct sim *s);
void sim_queue_committed(struct sim *s, uint32_t slot, const struct entry *e);

// sim_queue_early.c
void sim_early_committed(struct sim *s, struct book *b, const struct entry *e);
bool sim_early_is_void(const struct book *b, const struct sim_delivery *d);
// Whether a new term would mark the message as redelivered, if it took that delivery back.
bool sim_early_is_covered(const struct book *b, const struct sim_delivery *d, const struct message *m);
void sim_early_free(struct book *b);

// sim_queue_forecast.c
void sim_forecast_act(struct channel *c);                          // After its publishes.
void sim_forecast_committed(struct sim *s, const struct book *b);  // After the book's state has applied an entry.

// sim_queue_credit.c
void sim_credit_start(struct channel *c, struct sim_consumer *k);  // Right after its consume.
void sim_credit_change(struct channel *c);
void sim_credit_use(struct channel *c, struct sim_consumer *k);  // For a delivery.
void sim_credit_settle(struct channel *c, const struct held *h, enum queue_settle how);
void sim_credit_committed(struct book *b, const struct queue_command *c);  // Before the book's state applies it.
const char *sim_credit_what_is_wrong(struct sim *s, const struct book *b, const struct message *m, struct span header, bool is_dead);

// sim_queue_expiry.c
void sim_expiry_draw(struct sim *s, struct queue_settings *q);
void sim_expiry_start(struct sim *s);
void sim_expiry_init_node(struct sim_node *n);
int64_t sim_expiry_of_publish(struct sim *s, const struct book *b, struct message *m);  // The message's own TTL, or -1.
bool sim_expiry_is_accounted(const struct book *b, const struct message *m);  // It has left in a way that the queue allows.
void sim_expiry_free(struct sim *s);

// sim_queue_delay.c
void sim_delay_draw(struct sim *s, struct book *b);
int64_t sim_delay_of_publish(struct sim *s, struct book *b, uint32_t id);  // Draws its message-id too.
const char *sim_delay_what_is_wrong(struct sim *s, const struct book *b, const struct message *m);  // With seeing it now.
bool sim_delay_may_be_duplicate(const struct book *b, const struct message *m);

// sim_queue.c
void sim_queue_init_node(struct sim *s, struct sim_node *n);
void sim_queue_add(struct sim_node *n, uint32_t slot, const struct store_group *recovered);
void sim_queue_leave(struct sim_node *n, uint32_t slot);
void sim_queue_members_changed(struct sim *s, uint32_t slot);
void sim_queue_node_down(struct sim_node *n);
void sim_queue_start(struct sim *s);
bool sim_queue_is_settled(struct sim *s);
void sim_queue_finish(struct sim *s);
