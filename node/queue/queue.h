// SPDX-License-Identifier: Apache-2.0
// Queue sessions as a channel sees them: the one path to a queue, wherever its leader is (decision 1).
//
// A `struct queue_session` joins one channel and one queue. What the channel hands in is kept until it has been applied
// by the queue's state machine, and sent again after a new leader, a reset link or a hint; repeats are answered, never
// applied twice. The session hides elections: calls only ever wait. State diagram and failure table: queue/README.md.
//
// Thread: the worker of the channel's connection. No call back happens from inside a call.
#pragma once
#include "consensus/host/host.h"
#include "node/base/budget.h"
#include "node/base/level.h"
#include "node/message/message.h"
#include "node/queue/queue_engine.h"
#include "node/queue/queue_settings.h"
#include "node/queue/queue_type.h"

struct queue_service;  // One per worker: its sessions, and the replicas' side of other nodes' and workers' sessions.
struct queue_session;

// What the router knows of a queue (from the projection); copied where it is kept.
struct queue_target {
    uint64_t group;        // Of the queue's consensus group. Names the queue for ever, unlike its name.
    uint32_t members_count;
    enum queue_type type : 8;
    enum queue_engine engine : 8;  // As its record says; read it with queue_engine_of.
    bool is_damaged;       // It is not replicated and its log cannot be read, so it will never have a leader.
    struct member members[LIMIT_VOTERS];
};
// The broker keeps a target only as long as its members: one that is borrowed is copied with this, never by assignment.
static inline void queue_target_copy(struct queue_target *to, const struct queue_target *from)
{
    to->group = from->group;
    to->members_count = from->members_count;
    to->type = from->type;
    to->engine = from->engine;
    to->is_damaged = from->is_damaged;
    memcpy(to->members, from->members, from->members_count * sizeof(from->members[0]));
}

struct queue_message {
    uint64_t number;        // Delivery number: 1, 2, 3 and so on for each consumer, also across elections.
    uint32_t acquired_count;  // Times it came back before: redelivered if > 0 (x-acquired-count).
    uint32_t delivery_count;  // Failed deliveries before (x-delivery-count).
    bool was_delivered;     // Redelivered too: it came back as QUEUE_UNSEEN, or was dead-lettered after a delivery.
    bool is_last;           // From a log: as far as is known, no message follows it yet.
    bool has_foreign_counts;  // Both counts are from earlier queues.
    uint32_t origin_node;   // Through which it was published, or 0 if that is not known.
    uint64_t position;      // See queue_position.h.
    uint64_t follows;       // A position in the other queue of its pair (queue_pair.h), or 0.
    struct span exchange, routing_key;  // As first published (the first routing key).
    struct span header;     // In any encoding (message.h). A message from a stream has no properties until it is converted.
                            // It has x-death already; message_with_counts adds the counts if the queue's type shows them.
    struct span body;
    // All spans are borrowed for the call.
};
// Returns the message in AMQP 0-9-1. That is `m` itself, or else `storage`, which may point into `buffers`.
static inline const struct queue_message *queue_message_converted(const struct queue_message *m, struct convert_buffers *buffers,
                                                                  struct queue_message *storage)
{
    if (message_encoding_of(m->header) == MESSAGE_AMQP09) {
        return m;
    }
    struct convert_message parts = {m->exchange, m->routing_key, m->header, .body = m->body};
    message_convert(&parts, buffers);
    *storage = *m;
    storage->exchange = parts.exchange;
    storage->routing_key = parts.routing_key;
    storage->header = parts.header;
    storage->body = parts.body;
    return storage;
}

enum queue_settle {
    QUEUE_ACK,       // Done.
    QUEUE_RELEASE,   // basic.nack requeue: back, acquired-count + 1.
    QUEUE_RETURN,    // basic.reject requeue: back, acquired and delivery-count + 1.
    QUEUE_DISCARD,   // basic.nack without requeue: dead-lettered or dropped.
    QUEUE_UNSEEN,    // No client can have seen the delivery: it goes back to its place and no count changes.
    QUEUE_REJECT,    // basic.reject without requeue: as QUEUE_DISCARD, and the dead letter shows a failed delivery.
    QUEUE_WITHHELD,  // As QUEUE_UNSEEN, and it is not marked as redelivered. Only for queue_credit.h.
    QUEUE_OVERDUE,   // The consumer has timed out. Only in the log.
    QUEUE_ABANDON,   // The client has gone: all that the consumer holds returns as at a close. Never in the log.
    // As QUEUE_UNSEEN, for a delivery that waits unsent when the session is about to be closed. It and all later ones
    // return with the close, and so keep their place behind the earlier ones. Never in the log.
    QUEUE_UNSENT,
};

// Why a session and its consumers end. The deliveries that they still hold go back to the queue.
enum queue_end {
    QUEUE_END_CANCELLED,     // The client has ended this consumer and stays connected: a detach or an unsubscribe.
    QUEUE_END_REVOKED,       // The broker has ended this consumer alone, such as after a timeout.
    QUEUE_END_DISCONNECTED,  // The client's channel, session or connection has ended, in good order or not.
    QUEUE_END_LINK_STOPPED,  // A shovel or federation link has stopped or failed.
    QUEUE_END_FINISHED,      // The broker's own work is over, such as a get through the HTTP API.
    QUEUE_END_PLANNED_STOP,  // A planned stop has closed the client (node/session/stop.h).
    QUEUE_ENDS
};
// Whether that counts as a failed delivery of each of them (docs/reference/quorum-queues.md).
bool queue_end_is_failure(enum queue_end cause);

enum { QUEUE_LARGE_DELIVERY_BYTES = 128 << 10 };

struct queue_callbacks {
    // Every publish up to sequence `through` has an outcome; those listed in `rejected` (ascending) were not accepted.
    void (*settled)(void *ctx, struct queue_session *s, uint64_t through, const uint64_t *rejected,
                    uint32_t rejected_count);
    void (*deliver)(void *ctx, struct queue_session *s, uint32_t consumer, const struct queue_message *m);
    // Answers to consume / cancel / get / purge. get: message or NULL for empty; ready = what is left.
    // RC_CORRUPT: the message it took cannot be read; it goes back when the session is closed.
    // consume: RC_CONFLICT if the queue is in exclusive use, RC_NOT_FOUND if it is being deleted. The consumer is then gone.
    void (*consume_done)(void *ctx, struct queue_session *s, uint32_t consumer, enum rc rc);
    void (*cancel_done)(void *ctx, struct queue_session *s, uint32_t consumer);
    void (*get_done)(void *ctx, struct queue_session *s, uint64_t token, enum rc rc,
                     const struct queue_message *m, uint64_t ready);
    void (*purge_done)(void *ctx, struct queue_session *s, uint64_t token, uint64_t count);
    // The queue took the consumer away (queue deleted, ...): basic.cancel to the client. Before `ended`, for
    // each consumer.
    void (*consumer_lost)(void *ctx, struct queue_session *s, uint32_t consumer);
    // The consumer (0: basic.get) has held a delivery for longer than `timeout_ms`. The session has cancelled it and has
    // given the overdue deliveries back; settling them later does nothing. Called at most once for each consumer but 0,
    // and not for one that the channel has cancelled. May be NULL.
    void (*consumer_timed_out)(void *ctx, struct queue_session *s, uint32_t consumer, uint64_t timeout_ms);
    // The session ended from the other side (queue deleted: is_deleted; or our node was declared down). All publishes
    // not yet settled are in doubt: a deleted queue counts as confirmed, else the channel is to be closed.
    void (*ended)(void *ctx, struct queue_session *s, bool is_deleted);
    // There is room again after queue_session_is_full said true.
    void (*writable)(void *ctx, struct queue_session *s);
    // Whether the owner can take a delivery of about this size. Asked only while the session is paused, and for
    // messages from QUEUE_LARGE_DELIVERY_BYTES on. A refused delivery is offered again when the pause ends, so an owner
    // that refuses must have paused the session. NULL: it takes everything.
    bool (*takes)(void *ctx, struct queue_session *s, uint64_t bytes);
    // Whether a consumer that acknowledges may have another delivery. If not, the session gives back all that the queue has
    // set aside for it, and it gets no more except by queue_credit.h. NULL: it always may.
    bool (*admits)(void *ctx, struct queue_session *s, uint32_t consumer);
    // Whether a planned stop is about to close the owner. A consumer that acknowledges then gets nothing from its first
    // redelivered message on. That message goes back unseen when the session ends. May be NULL.
    bool (*is_leaving)(void *ctx, struct queue_session *s);
    // Whether the consumer is the single active one. It is called some time after consume_done, after each change, and
    // again after an election. Needs a queue that is no log. May be NULL.
    void (*activity)(void *ctx, struct queue_session *s, uint32_t consumer, bool is_active);
};

struct queue_session *queue_session_open(struct queue_service *q, const struct queue_target *t,
                                         const struct queue_callbacks *cb, void *ctx);
// Ends the session: what its consumers hold goes back as `cause` says, in the queue's own time. Publishes are
// still sent; of gets, purges and consumers only those take place that a log may hold already.
// Deliveries that the `deliver` callback never saw go back without a count.
void queue_session_close(struct queue_session *s, enum queue_end cause);

// Owned by the caller. To give up waiting, take `link` out of its list with list_remove.
struct queue_wait {
    struct list link;
    void (*done)(struct queue_wait *w);  // `link` is in no list when this runs.
    uint64_t publish_seq, control_seq;   // The session's.
    bool has_lost_settles;  // For `done`: the session has ended with final settles that may not have been applied.
};
// Calls w->done once the publishes, settles and cancels handed in so far are applied, or the session has ended. Returns
// false, and calls nothing, if there is nothing to wait for.
bool queue_session_sync(struct queue_session *s, struct queue_wait *w);
// Closes the session and calls w->done once the queue has applied everything, the return of its deliveries included, or
// is gone. Returns false, and calls nothing, if there is nothing to wait for.
bool queue_session_close_then(struct queue_session *s, enum queue_end cause, struct queue_wait *w);
// Whether a final settle waits to be applied. That is an acknowledgement, or a rejection without requeue.
bool queue_session_is_settling(const struct queue_session *s);
// Whether a final settle since the last call came too late, because a consumer timeout had returned its message.
bool queue_session_take_late_settle(struct queue_session *s);
// The number by which the leader knows this session (queue_consumer_info). 0 for a type with a driver.
uint64_t queue_session_number(const struct queue_session *s);
// False: no leader has answered for longer than elections take (QUEUE_LEADERLESS_NS), so there is no majority, and what was
// handed in waits for one. True says nothing of how soon an answer comes.
bool queue_session_is_led(const struct queue_session *s);

// How a message from a backup enters its queue. No length limit refuses or drops it. The values are stored in logs.
enum queue_restored {
    QUEUE_NOT_RESTORED,
    QUEUE_RESTORED,              // It is ready, or scheduled if it has a delay.
    QUEUE_RESTORED_RETRY,        // Its delay is that of a delayed retry.
    QUEUE_RESTORED_IDS,          // It is no message. Its body has ids for deduplication, as queue_scan_ids gives them.
    QUEUE_RESTORED_DEAD_LETTER,  // Plus its enum message_death_reason.
    QUEUE_RESTORED_DEFERRED = 32,  // As a retry, under the token in its headers.
    QUEUE_RESTORED_WITH_DEADLINE,  // It is ready, and the queue's TTL does not apply.
    QUEUE_RESTORED_COPY,           // Only in the log of a passive queue, and never from a session.
    QUEUE_RESTORED_POISON,         // It is kept as a poison message at once. Needs FEATURE_LASTING_KEPT.
};

// Whether the sender of a message may publish it again because it cannot know that it has arrived. A queue takes such
// a message only once. It keeps the message-id for as long as the hook `is_in_doubt` says so.
enum queue_repeat {
    QUEUE_NEVER_REPEATED,
    QUEUE_MAY_BE_REPEATED,
    QUEUE_IS_REPEATED,  // It may be repeated too, and an earlier copy may even arrive after it.
};
// Replicas compare these fingerprints of message-ids, so this function must never change.
void queue_id_fingerprint(struct span message_id, uint64_t out[2]);

struct queue_publish {
    struct span exchange;
    const struct span *routing_keys;  // First is the published one; bcc[i] marks those hidden from consumers.
    const bool *bcc;                  // May be NULL.
    uint32_t routing_keys_count;
    struct span header;               // In any encoding (message.h).
    struct span annotations;          // As in struct stored_message; empty for a client's message.
    struct span body;                 // May come in two pieces:
    struct span body_more;            // ... continued.
    int64_t expiry_ms;                // Per-message TTL, -1 none.
    int64_t delay_ms;                 // It becomes ready after this long; 0: at once.
    uint64_t route_version;           // The broker_version by which it was routed. 0 stands for the present one.
    uint64_t follows;                 // As in struct queue_message. Only the session sets it.
    uint8_t priority;                 // 0..255; has_priority false: absent.
    uint8_t restored;                 // enum queue_restored.
    uint8_t repeat;                   // enum queue_repeat.
    bool has_priority;
    bool is_persistent;
    bool is_timed;                    // `delay_ms` counts from 1970.
    bool skips_deduplication;         // Its message-id is neither checked nor remembered.
    bool is_retried;                  // The sender keeps it if it is refused, so reject-publish-dlx makes no dead letter.
    bool is_flood;                    // Its publisher has many unanswered ones, so others may go first.
    bool is_body_disposable;          // The bytes of `body` may be destroyed: they are not read after this call.
};
// A stored message as a publish, with the priority and delivery mode of its properties, and without a TTL.
// It skips deduplication, because it may be on its way back to a queue that knows its id.
struct queue_publish queue_publish_of(const struct stored_message *m);
// So much room in front of a large body that is given away (in a block with has_room, and RECORD_ALIGN behind
// it) lets it stay where it is on its way into the log.
size_t queue_publish_room(size_t exchange_len, size_t key_len, size_t properties_len);
// Copies, but for such a body. Returns the publish's sequence number in this session (1, 2, ...). Never
// refuses: look at is_full before reading more from the client.
uint64_t queue_session_publish(struct queue_session *s, const struct queue_publish *p);
bool queue_session_is_full(const struct queue_session *s);
// Inside the `settled` callback: the publish was rejected because the queue's node is down, and has certainly not arrived.
bool queue_session_was_unsent(const struct queue_session *s, uint64_t seq);
// Likewise: the queue itself has rejected the publishes, because it is at a limit.
bool queue_session_was_refused(const struct queue_session *s);
// From now on, publishes that may have arrived are not rejected because the queue's only node is silent or its disk is
// stalled. They wait for their outcome, unless that node's process is known to be gone.
void queue_session_set_patient(struct queue_session *s);

struct queue_consume {
    uint32_t consumer;      // Chosen by the channel, and used only once in the session.
    uint32_t prefetch;      // 0: unlimited (decision 9).
    bool is_no_ack;
    bool is_exclusive;
    bool is_single_active;  // The queue has a single active consumer, whose successor must continue in order.
    int32_t priority;
    struct span tag;        // For listings.
    bool has_timeout;       // x-consumer-timeout, which overrides the queue's setting.
    uint64_t timeout_ms;
    // Unless 0, the consumer takes over from those with the same tag and no higher number. Their sessions end, and it gets
    // what has come back in the order of the queue. It is refused if one has a higher number.
    uint64_t succession;
    struct span arguments;  // The whole table of basic.consume, for queue types that have arguments of their own.
    struct span queue_name;
};
// From now on the session gets only deliveries that an election cannot take back, so that queue_session_sync after a
// settle proves that the message is gone. It then waits for the log after each acknowledgement.
void queue_session_set_transactional(struct queue_session *s);
void queue_session_consume(struct queue_session *s, const struct queue_consume *c);
void queue_session_cancel(struct queue_session *s, uint32_t consumer);
void queue_session_get(struct queue_session *s, uint64_t token, bool is_no_ack);  // Unsettled gets are consumer 0.
void queue_session_purge(struct queue_session *s, uint64_t token);
// Settles deliveries first..last of a consumer, none of which the caller has settled before. Calls in one loop turn are
// joined into one command.
void queue_session_settle(struct queue_session *s, uint32_t consumer, uint64_t first, uint64_t last,
                          enum queue_settle how);
// The client's socket took `bytes` of this consumer's deliveries (flow control, decision 9). Bodies count; frames and
// headers may be counted with them. Must be called for every delivery sooner or later; not for gets.
void queue_session_taken(struct queue_session *s, uint32_t consumer, uint64_t bytes);
// The client's socket is stuck / fine again: no deliveries meanwhile (beyond what is on its way).
void queue_session_pause(struct queue_session *s, bool is_paused);

// Why a queue has dropped a message. The first ones have the values of enum message_death_reason; they count messages
// of a queue without a dead-letter exchange. The values are stored in snapshots.
enum queue_drop {
    QUEUE_DROP_REJECTED,
    QUEUE_DROP_EXPIRED,
    QUEUE_DROP_MAXLEN,
    QUEUE_DROP_DELIVERY_LIMIT,
    QUEUE_DROP_PURGED,
    QUEUE_DROP_PUBLISH_REFUSED,     // By reject-publish; the publisher got a nack.
    QUEUE_DROP_DEAD_LETTER_LOST,    // Dead-lettered, but it had no route, or a target refused it or stayed down.
    QUEUE_DROP_DEAD_LETTER_CYCLE,   // Dead-lettered, but a target was left out to break a cycle.
    QUEUE_DROP_TRANSIENT,           // Not persistent, and the node of its classic queue restarted.
    QUEUE_DROP_DUPLICATE,           // Its message-id was taken within the deduplication window; the publisher got an ack.
    QUEUE_DROP_DEDUPLICATION_FULL,  // No further id could be remembered; the publisher got a nack.
    QUEUE_DROP_DAMAGED,             // Its only copy on disk failed its checksum.
    QUEUE_DROP_GROUP_FULL,          // Its message group was at message-group-max-length; the publisher got a nack.
};
enum { QUEUE_DROPS = QUEUE_DROP_GROUP_FULL + 1 };
// The reasons for which a stored message leaves, as bits. The others refuse a publish, or tell what became of a dead letter.
enum {
    QUEUE_DROPS_OF_STORED = 1 << QUEUE_DROP_REJECTED | 1 << QUEUE_DROP_EXPIRED | 1 << QUEUE_DROP_MAXLEN |
                            1 << QUEUE_DROP_DELIVERY_LIMIT | 1 << QUEUE_DROP_PURGED | 1 << QUEUE_DROP_TRANSIENT |
                            1 << QUEUE_DROP_DAMAGED
};
const char *queue_drop_name(enum queue_drop reason);  // Such as "delivery_limit".

// Since the queue was declared. They are part of the replicated state.
struct queue_counters {
    uint64_t dropped[QUEUE_DROPS];
    uint64_t dead_lettered[MESSAGE_DEATH_REASONS];
};

// The consumer timeout of a queue with these settings, for a consumer that names none. 0 means no timeout.
uint64_t queue_consumer_timeout_ms(const struct queue_service *q, const struct queue_settings *settings);

enum { QUEUE_PAUSED_UNTIL_RESUMED = 1 };

// Counts for declare-ok and listings: asks the leader, answers on this worker within `timeout_ms` (0s with the error).
struct queue_info {
    // `ready`, `unacked`, `consumers` and the other figures. Delayed messages and dead letters are not among `ready`.
#define FIELD(id, NAME, field) uint64_t field;
#include "node/queue/figures.def"
    uint64_t active_consumers;  // declare-ok's count: in a quorum queue, without those behind a single active consumer.
    uint64_t held_back;         // Ready messages that a pause or the delivery rate does not let out now.
    struct queue_counters counters;
    uint32_t leader_node;  // Who answered; 0: nobody did.
    bool has_waiting_consumer;  // A consumer whose priority is not negative could take a message now.
};
typedef void queue_info_fn(void *ctx, enum rc rc, const struct queue_info *info);
void queue_info_get(struct queue_service *q, const struct queue_target *t, uint32_t timeout_ms,
                    queue_info_fn *done, void *ctx);

// The same for a declaration of the queue, which also counts as a use for x-expires.
void queue_info_renew(struct queue_service *q, const struct queue_target *t, uint32_t timeout_ms,
                      queue_info_fn *done, void *ctx);

// The same with `under_way`: whether the queue has messages for this consumer that its session has not received. The
// queue must be no log, and the consumer must be running.
void queue_session_ask_under_way(struct queue_session *s, uint32_t consumer, uint32_t timeout_ms, queue_info_fn *done, void *ctx);

// Bits. They travel between nodes.
enum queue_condition { QUEUE_IF_EMPTY = 1, QUEUE_IF_UNUSED = 2 };
// The first of these conditions of a deletion that does not hold, or 0.
static inline unsigned queue_failed_condition(unsigned conditions, const struct queue_info *info)
{
    if ((conditions & QUEUE_IF_EMPTY) && info->ready + info->delayed + info->poison > 0) {
        return QUEUE_IF_EMPTY;
    }
    return info->consumers > 0 ? conditions & QUEUE_IF_UNUSED : 0;
}

// As queue_info_get, before the queue is deleted. The answer comes when the dead letters that wait have been forwarded. It comes
// anyway after 5 s, or when none has left for a second. Counts that meet the `conditions` mean
// that the queue is deleted, and only its record is left. After an error, that may or may not be so.
void queue_info_forwarded(struct queue_service *q, const struct queue_target *t, unsigned conditions, uint32_t timeout_ms,
                          queue_info_fn *done, void *ctx);

// Whether a queue can take a dead letter now, as far as the state of its nodes tells.
enum queue_reach {
    QUEUE_REACHABLE,    // Or it is replicated, so that a session waits for its next leader.
    QUEUE_AWAITED,      // It lacks a node that has been down for less than a minute.
    QUEUE_UNREACHABLE,  // It is not replicated, and is damaged or has been down for longer.
};
enum queue_reach queue_reach_of(struct queue_service *q, const struct queue_target *t);

// ---- service -----------------------------------------------------------------------------------------------------

struct queue_service_config {
    struct host *host;
    struct net *net;  // The worker's; used for LANE_SESSION only.
    struct budget *budget;  // The worker's. NULL: the service has one of its own.
    uint32_t node_id;
    uint64_t incarnation;
    uint32_t worker, workers;
    // Which worker of this node owns a group; and a way to run something on another worker.
    uint32_t (*worker_of)(void *ctx, uint64_t group);
    void (*post)(void *ctx, uint32_t worker, void (*fn)(void *arg), void *arg);
    void *post_ctx;
    // Looks a service up on another worker (start-up order is the driver's business).
    struct queue_service *(*peer)(void *ctx, uint32_t worker);
    uint32_t consumer_disconnected_timeout_ms;
    uint32_t spare_session_ms;  // How long a closed session that only published is kept for the next channel. May be 0.
    // How long a consumer may hold a delivery if neither it nor its queue sets a time; 0: for ever.
    uint64_t consumer_timeout_ms, classic_consumer_timeout_ms;
    // A replica of this worker leads now and is ready. May be NULL. Called from inside calls: only to be noted.
    void (*led)(void *ctx, void *owner);
    // A replica of this worker has lost what it had promised. Likewise; also told again.
    void (*lost)(void *ctx, void *owner);
    // The cluster has given this node id up for good: the node was forgotten, or has another one. May be NULL.
    bool (*is_retired)(void *ctx, uint32_t node_id);
    uint32_t (*level)(void *ctx);  // The cluster is at this enum cluster_level at least. NULL: at our own.
    void *led_ctx;
};
struct queue_service *queue_service_create(const struct queue_service_config *config);

// What a forwarder does about a target that does not confirm a dead letter.
enum queue_letter_rule {
    QUEUE_LETTER_AT_MOST_ONCE,     // It waits while the target is QUEUE_AWAITED, and never sends a second copy.
    QUEUE_LETTER_UNTIL_CONFIRMED,  // It waits for a durable target without a limit. A refusal is final.
    QUEUE_LETTER_AT_LEAST_ONCE,    // The same, but a target that has refused the letter gets it again too.
};
// What became of a dead-lettered message.
enum queue_forwarded {
    QUEUE_FORWARDED,        // Every target has confirmed it.
    QUEUE_FORWARD_CYCLE,    // The same, but at least one target was left out to break a cycle.
    QUEUE_FORWARD_FAILED,   // It had no route, or no target has taken it.
    QUEUE_FORWARD_PARTIAL,  // Some targets have taken it, and others have failed.
    QUEUE_FORWARD_AWAITED,  // It waits for a target that is down. The token is to be forwarded again.
};
// Where a dead-lettered message would go.
struct queue_routed {
    uint32_t targets;  // Without those that are left out to break a cycle.
    uint32_t awaited;  // Those of them that are down, and for which the letter waits.
    bool has_cycle;
};
typedef void queue_forwarded_fn(void *ctx, uint64_t token, enum queue_forwarded outcome);

// What the leader of a queue needs from the layers above. `owner` is that of struct queue_replica_spec. The hooks run inside
// queue_service_turn. They may use sessions, but must not add or remove a replica before they return.
struct queue_hooks {
    void (*describe)(void *ctx, void *owner, struct span *vhost, struct span *name);
    // The queue is auto-delete and has lost its last consumer, or x-expires has run out: delete it. Repeated every second
    // for as long as that holds.
    void (*unused)(void *ctx, void *owner);
    void (*deleted_itself)(void *ctx, void *owner);  // Likewise, after it has met if-empty or if-unused.
    // How long clients have been admitted to the queue's vhost: 0 while it is closed, and UINT64_MAX if this node has never
    // seen it closed. Only that time counts towards x-expires. May be NULL.
    uint64_t (*open_for_ns)(void *ctx, void *owner);
    void (*resumed)(void *ctx, void *owner);  // A pause has reached its deadline. May be NULL.
    // A forwarder publishes the dead-lettered messages of one queue. It reports each by one call of `done`, possibly
    // inside `forward`. A token that is forwarded again goes only to the targets that have not confirmed it, or
    // failed for good by `rule`. No call of `done` follows forwarder_close; what was forwarded is still sent.
    void *(*forwarder_open)(void *ctx, void *owner, queue_forwarded_fn *done, void *done_ctx);
    void (*forward)(void *forwarder, const struct stored_message *m, uint64_t token, enum queue_letter_rule rule);
    void (*forwarder_close)(void *forwarder);
    // Publishes nothing. NULL: every message has one target, which is reachable.
    struct queue_routed (*route)(void *forwarder, const struct stored_message *m, enum queue_letter_rule rule);
    // A message is routed only once the barrier that began after its death has passed. Barrier 0 has always passed. If the
    // second hook returns false, `wake` is called later with the forwarder's `done_ctx`. NULL: no message waits.
    uint64_t (*route_barrier)(void *forwarder);
    bool (*may_route)(void *forwarder, uint64_t barrier, void (*wake)(void *done_ctx));
    // Starts a read barrier of the metadata store, which ends with a later call of queue_service_barrier_done. NULL: this
    // node's policies are always current.
    void (*read_barrier)(void *ctx);
    bool (*holds_lease)(void *ctx);  // As metastore_holds_lease. May be NULL.
    // Whether the sender of a message with `repeat` may still publish it again, by the metadata that this worker has. The
    // sender commits that to the metadata store before it publishes. NULL: it may not.
    bool (*is_in_doubt)(void *ctx, const uint64_t fingerprint[2]);
    size_t header_bytes_max;  // As in struct message_death.
    void *ctx;
};
// Copies the hooks. Without them, dead-lettered messages and deletions wait. NULL takes them away and closes the forwarders.
void queue_service_hooks(struct queue_service *q, const struct queue_hooks *hooks);
void queue_service_barrier_done(struct queue_service *q, bool has_passed);
void queue_service_metadata_is_current(struct queue_service *q);  // A barrier that somebody else started has passed.
bool queue_service_has_passed_barrier(const struct queue_service *q);  // Until then, the metadata may be from before the start.
// The steps of an orderly stop. Every worker is to be done with one before any begins the next.
enum queue_stop_step {
    QUEUE_RUNNING,
    QUEUE_STOP_FORWARD,  // Only the dead letters that a restart would lose are still forwarded.
    QUEUE_STOP_FINISH,   // None is started, and those that are under way get their outcomes.
    QUEUE_STOP_CLOSE,    // Queues that are not replicated answer what they have taken, and take no more.
};
// Begins the step or goes on with it. Returns true once it is done.
bool queue_service_stop_step(struct queue_service *q, enum queue_stop_step step);
void queue_service_destroy(struct queue_service *q);
// `is_retired` or `level` may answer otherwise than before: they are asked again in the next turn. The service's worker.
void queue_service_nodes_changed(struct queue_service *q);
// What this worker knows of a node, for the queues that live only there. Down: its process is gone, or it has been silent
// for 10 s.
bool queue_node_is_down(struct queue_service *q, uint32_t node_id);
bool queue_node_is_heard(struct queue_service *q, uint32_t node_id);  // The failure detector does not suspect it.
// While a node's disk is stalled, publishes that wait for a queue that lives only there are rejected.
void queue_node_set_stalled(struct queue_service *q, uint32_t node_id, bool is_stalled);
uint64_t queue_node_incarnation(struct queue_service *q, uint32_t node_id);  // The latest; 0 if it was never heard of.
// From when on that run of the node counts as over (decision 8): 0 if that is certain, UINT64_MAX if it is running.
uint64_t queue_node_ends_at(struct queue_service *q, uint32_t node_id, uint64_t incarnation);
// In the loop turn before host_turn: proposes what was handed in, sends session frames. And best once more between
// host_turn and the net's flush: answers and deliveries that the applies caused leave here. Returns when it
// wants to run again; 0: at once, because it proposed something that a host_turn must see.
uint64_t queue_service_turn(struct queue_service *q);
// When queue_service_turn must run again because of what came since it last did, applies in host_turn included (0: at
// once). A driver that runs one turn only takes the minimum of this and what host_turn returned.
uint64_t queue_service_next(const struct queue_service *q);

// Why a queue was deleted: by a request or with its connection or vhost, by x-expires, or as auto-delete.
enum queue_deletion { QUEUE_DELETION_OTHER, QUEUE_DELETION_EXPIRY, QUEUE_DELETION_AUTO, QUEUE_DELETIONS };

struct queue_metrics {  // Since start; read by others through the driver's published copy.
    uint64_t published, rejected, delivered, redelivered, settled, gets;  // Client side of this worker.
    uint64_t sessions, attaches, commands_resent, deliveries_repeated, gaps;
    uint64_t replicas, leading, commands_proposed, commands_refused, commands_repeated, held_bytes;
    uint64_t cold_reads, node_downs, bad_items, commands_ignored;
    uint64_t lanes_stuck;  // Lanes begun anew because a live node took no parts.
    // What queues counted while they were led here, by `is_classic` and `dead_lettering` of their settings.
    struct queue_counters counted[2][QUEUE_DEAD_LETTER_AT_LEAST_ONCE + 1];
    uint64_t deleted[2][QUEUE_DELETIONS];  // Messages that went with their queue, by `is_classic`.
};
void queue_service_metrics(const struct queue_service *q, struct queue_metrics *out);
// The part of `counted` that is reported under this type, by `dead_lettering`; or NULL.
const struct queue_counters *queue_metrics_counted(const struct queue_metrics *m, enum queue_type type);
// How many messages have gone with queues of this type, as far as this worker has reported them.
uint64_t queue_deleted_messages(struct queue_service *q, enum queue_type type, enum queue_deletion cause);

// The replicas' side: makes the state machine of a queue group on this worker (on projection of the queue record).
struct queue_replica_spec {
    struct queue_target target;            // With the founding members, whoever is a member today.
    void *owner;                           // For queue_service_config.led and queue_replica_owner.
    uint64_t replica_id;
    const struct store_group *recovered;   // NULL: brand-new.
    struct queue_settings settings;
    bool campaign_at_once;
    bool is_first_leader;                  // As in struct replica_start.
    bool is_volatile;                      // The queue ends with this run of the node, so it syncs nothing.
};
MUST_USE enum rc queue_replica_add(struct queue_service *q, const struct queue_replica_spec *spec);
void queue_replica_settings(struct queue_service *q, uint64_t group, const struct queue_settings *settings);
// The queue's record may name another engine now. The replica changes to it once it leads alone.
void queue_replica_engine(struct queue_service *q, const struct queue_target *t);
void queue_replica_remove(struct queue_service *q, uint64_t group, bool is_deleted);
// The queue is about to be removed as empty or unused. This worker's sessions then reject their pending publishes.
void queue_sessions_hold_for_deletion(struct queue_service *q, uint64_t group);
// The queue's record names no replica of this node any more: it ends and its data goes. Sessions go on at the others.
void queue_replica_leave(struct queue_service *q, uint64_t group);
// The queue has other members now: sessions of this worker look for the leader among these.
void queue_members_changed(struct queue_service *q, const struct queue_target *t);
// The local replica's group and owner; NULL without one.
struct group *queue_replica_group(struct queue_service *q, uint64_t group);
void *queue_replica_owner(struct queue_service *q, uint64_t group);
bool queue_replica_leads(struct queue_service *q, uint64_t group);  // Leader, and ready for sessions and changes.
// It leads here, and its log has yet to get the settings that this worker knows.
bool queue_replica_awaits_settings(struct queue_service *q, uint64_t group);
// Tells of at most `max` led replicas; the next call goes on where this one stopped, round and round. Returns how many.
uint32_t queue_leading_each(struct queue_service *q, uint32_t max, void (*each)(void *ctx, void *owner), void *ctx);
uint32_t queue_leading_count(const struct queue_service *q);
// What the local replica knows, for listings: false if there is none. Consumers are told one by one.
struct queue_consumer_info {
    uint32_t node_id;
    struct span tag;
    uint32_t prefetch;
    bool is_no_ack, is_active;
    int32_t priority;
    struct span channel;   // A stable printable id.
    uint64_t session_number;
};
bool queue_replica_info(struct queue_service *q, uint64_t group, struct queue_info *info,
                        struct consensus_status *status);
// Where the message at `position` (1: the next to be delivered) lies in the log of a queue that is led here, and how often
// it came back. RC_NOT_LEADER; RC_NOT_FOUND: there are fewer messages.
struct queue_peek {
    uint64_t index;
    uint32_t acquired_count, delivery_count;  // As in struct queue_message.
};
MUST_USE enum rc queue_replica_peek(struct queue_service *q, uint64_t group, uint64_t position, struct queue_peek *out);
void queue_replica_consumers(struct queue_service *q, uint64_t group,
                             void (*each)(void *ctx, const struct queue_consumer_info *c), void *ctx);
