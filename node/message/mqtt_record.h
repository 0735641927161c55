// SPDX-License-Identifier: Apache-2.0
// The bytes of MQTT's records in the metadata store, and of their batches in a backup
// (docs/internals/formats.md). Every function is pure, and what it reads points into its input.
#pragma once
#include "node/base/reader.h"
#include "node/message/mqtt_message.h"

enum { MQTT_TOPIC_LEVELS_MAX = 256 };  // It bounds the work of routing, for which a dot ends a level too.
// Whether it is within that limit and MQTT_TOPIC_BYTES_MAX.
bool mqtt_topic_fits(struct span topic_or_filter);

// A record of joins changes whenever a client joins a shared subscription (shared.c). Backups
// store the first two values.
enum mqtt_record_kind { MQTT_SESSIONS, MQTT_RETAINED, MQTT_JOINS, MQTT_RECORD_KINDS };
struct span mqtt_record_vhost(struct span payload);
void mqtt_joins_put(struct buf *to, struct span vhost);
struct span mqtt_joins_fingerprints(struct span payload);  // They follow the vhost, each as a u64.

// ---- sessions ----

struct mqtt_session_record {
    struct span vhost, client_id;
    uint32_t node_id;  // With the next two, the connection that owns the session, or owned it last.
    uint64_t incarnation, connection;
    int64_t offline_since_ms;  // 0 while it is connected.
    uint32_t expiry_s;         // UINT32_MAX: it never expires.
    struct span will;          // Empty if there is none.
    struct span subscriptions, receipts, flights;
    struct span outbox;  // A sequence of struct mqtt_owed.
    uint8_t flags;
};
enum {
    MQTT_LEFTOVER_WAYS = 3,  // Bit n: its queue for QoS n may hold messages of a subscription that has ended.
    MQTT_HAS_ONE_WAY = 4,    // No message is in both of its queues.
    MQTT_LACKS_FLIGHTS = 8,  // A connection has ended without storing what it had sent at QoS 1.
    MQTT_MAY_HAVE_OVERTAKEN = 16,  // It has been sent messages ahead of those of a late node.
    MQTT_HAS_UNSETTLED = 32,       // It has taken a shared message that its queue may still have.
    MQTT_ENDED_PASSIVE = 64,       // Its last connection ended when its queues took no acknowledgements.
    MQTT_HAS_UNSENT = 128,  // What waits at QoS 0 has not been sent, although a promotion has marked it.
};
MUST_USE bool mqtt_session_record_read(struct span payload, struct mqtt_session_record *out);
void mqtt_session_record_put(struct buf *to, const struct mqtt_session_record *r);
// Whether it is the record of a connected session that leaves nothing behind, and so only names the owner of
// its client id, its will and its shared subscriptions.
bool mqtt_session_is_only_owner(struct span payload);

// What a subscription asks for. `subscriptions` is a sequence of these.
struct mqtt_terms {
    struct span filter;
    uint32_t id;  // The Subscription Identifier, or 0.
    uint8_t options, flags;
};
// The flags. Their values are stored.
enum {
    MQTT_IN_QOS0_QUEUE =
        1,                 // It is bound to the session's queue for QoS 0, or would be if it were not direct.
    MQTT_HAS_MOVED = 2,    // It was once bound to the other queue, which may still have messages for it.
    MQTT_MATCHES_KEY = 4,  // It was read from a binding, so a slash in its filter may stand for a dot.
    MQTT_HAS_PLAIN_KEY = 8,    // The dots of its filter are dots in the key of its binding.
    MQTT_KEY_IS_CHECKED = 16,  // Its user was allowed the key without those dots. 0.3.0 did not check that.
};
static inline uint8_t mqtt_queue_qos(const struct mqtt_terms *t)
{
    return t->flags & MQTT_IN_QOS0_QUEUE ? 0 : 1;
}
void mqtt_terms_put(struct buf *to, const struct mqtt_terms *t);
bool mqtt_terms_next(struct reader *r, struct mqtt_terms *out);

// An entry of a session's outbox: the rest of a scan, an unacknowledged retained message, or a backlog.
struct mqtt_owed {
    uint64_t filter_hash;
    uint64_t until;        // The index of the metadata store after which messages are left out.
    uint32_t rounds;       // Of the scan, or 0 for one message.
    uint64_t fingerprint;  // Of that message. It is even for one of a shared subscription.
    struct span topic;     // Its topic, or the one after which the scan goes on.
    struct span record;    // Of that message, or the head of a large one. If it is empty, it is looked up.
    struct span queue;     // From which a shared message came, if that is known. It has an entry of its own.
};
// A backlog has the QoS of its queue as `filter_hash`, its last position in that as `until`, and the number
// of its messages as `fingerprint`. UINT64_MAX stands for one that is not known.
static inline bool mqtt_owed_is_backlog(const struct mqtt_owed *owed)
{
    return owed->filter_hash <= 1 && owed->rounds == 0 && owed->topic.len == 0;
}
enum {
    MQTT_OWED_MARKS = 2
};  // The `filter_hash` of the entry of node/protocol/mqtt/outbox/overtaken_messages.c.
// The `filter_hash` of an entry whose `topic` is the `queue` of the message before it. It has that
// fingerprint and one round.
enum { MQTT_OWED_QUEUE = 3 };
void mqtt_owed_put(struct buf *to, const struct mqtt_owed *owed);
bool mqtt_owed_next(struct reader *r, struct mqtt_owed *out);

enum { MQTT_FLIGHT_SENT = 0, MQTT_FLIGHT_RECEIVED = 1, MQTT_FLIGHT_COMPLETE = 5 };  // States in `flights`.

// A will is kept as bytes: its delay in seconds (u32), a user name (str8), and the message's own header and
// payload (str32). Without a name, no permission is checked when it is published.
void mqtt_will_put(struct buf *to, uint32_t delay_s, struct span user, const struct mqtt_message *m);
uint32_t mqtt_will_delay_s(struct span will);
MUST_USE bool mqtt_will_read(struct span will, struct span *user, struct mqtt_message *out);

// ---- retained messages ----

void mqtt_retained_put(struct buf *to, struct span vhost, const struct mqtt_message *m);
MUST_USE bool mqtt_retained_read(struct span payload, struct mqtt_message *out);
int64_t mqtt_message_expires_at(const struct mqtt_message *m);  // It must have an expiry.

// What `mqtt/retained/KEY` says, whether it is the whole record or names the parts of one.
struct mqtt_retained_head {
    struct mqtt_message message;           // If there are parts, it lacks its properties and its payload.
    struct span parts_key;                 // Empty if there are none.
    uint32_t record_bytes, payload_bytes;  // Of the whole.
};
void mqtt_pin_put(struct buf *to, struct span vhost, const struct mqtt_retained_head *head);  // It has parts.
// `m` is what `record` holds.
void mqtt_retained_head_put(struct buf *to, struct span record, const struct mqtt_message *m,
                            struct span parts_key);
MUST_USE bool mqtt_retained_head_read(struct span payload, struct mqtt_retained_head *out);

struct mqtt_parts_record {
    struct span vhost, topic;
    bool is_complete;
};
void mqtt_parts_record_put(struct buf *to, const struct mqtt_parts_record *r);
MUST_USE bool mqtt_parts_record_read(struct span payload, struct mqtt_parts_record *out);

// ---- backups ----

struct mqtt_batch {
    struct span vhost;
    enum mqtt_record_kind kind;
    int64_t saved_at_ms;
    struct span records;  // Each is a payload behind its length (u32).
    uint64_t count;       // Of them. It is not stored.
};
void mqtt_batch_put_head(struct buf *to, const struct mqtt_batch *b);
// Checks every part of every record, because the node trusts what it finds in the metadata store.
MUST_USE bool mqtt_batch_read(struct span bytes, struct mqtt_batch *out);
bool mqtt_record_is_valid(enum mqtt_record_kind kind, struct span payload);  // The same for one record.
// Appends a record of a batch as it is to be restored at that time, and returns its topic or client id.
struct span mqtt_batch_restore(const struct mqtt_batch *b, struct span payload, int64_t now_ms,
                               struct buf *to);
