// SPDX-License-Identifier: Apache-2.0
// Lasting sessions and retained messages, which are records of the metadata store (docs/formats.md). Every
// worker keeps a copy of all of them. Owner thread: the worker's.
#pragma once
#include "metastore/metastore.h"
#include "node/base/map_cursor.h"
#include "node/message/mqtt_message.h"

struct mqtt_service;

// Names a record: 128 bits of a SHA-256 hash, in hexadecimal.
struct mqtt_key {
    char digits[32];
};
static inline struct span mqtt_key_span(const struct mqtt_key *key)
{
    return span_of(key->digits, sizeof(key->digits));
}

// Valid until the next change of the metadata.
struct mqtt_record {
    struct mqtt_key key;
    uint64_t version;
    uint64_t generation;  // The store's, when it was last reported.
    struct span payload;  // It lies behind this struct.
};

enum mqtt_record_kind { MQTT_SESSIONS, MQTT_RETAINED, MQTT_RECORD_KINDS };

struct mqtt_store {
    struct map records[MQTT_RECORD_KINDS];  // Key -> struct mqtt_record
    uint64_t bytes[MQTT_RECORD_KINDS];      // Of their payloads.
    uint64_t generation;                    // Raised when a snapshot replaces the metadata.
    bool is_loaded;

    // The state of expiry.c.
    struct map_cursor sweeps[MQTT_RECORD_KINDS];
    uint64_t sweep_at_ns;
    uint32_t sweep_writes;  // Those that have no answer yet.
    bool is_sweeping;
};
void mqtt_store_init(struct mqtt_service *s);
const struct mqtt_record *mqtt_store_find(const struct mqtt_service *s, enum mqtt_record_kind kind,
                                          const struct mqtt_key *key);
// Deletes the record if it has not changed meanwhile.
void mqtt_store_delete(struct mqtt_service *s, enum mqtt_record_kind kind, const struct mqtt_record *record,
                       meta_done_fn *done, void *ctx);

// ---- sessions ----

struct mqtt_session_record {
    struct span vhost, client_id;
    uint32_t node_id;  // With the next two, the connection that owns the session, or owned it last.
    uint64_t incarnation, connection;
    int64_t offline_since_ms;  // 0 while it is connected.
    uint32_t expiry_s;         // UINT32_MAX: it never expires.
    struct span will;          // Empty if there is none.
    struct span subscriptions, receipts, flights;
};
MUST_USE bool mqtt_session_record_read(struct span payload, struct mqtt_session_record *out);
// `subscriptions` is a sequence of these.
void mqtt_stored_subscription_put(struct buf *to, struct span filter, uint8_t options, uint32_t id);
bool mqtt_stored_subscription_next(struct reader *r, struct span *filter, uint8_t *options, uint32_t *id);

// Whether new sessions, and new subscriptions of stored ones, must be refused.
bool mqtt_sessions_are_full(const struct mqtt_service *s);
// Whether the stored ones have grown to twice that limit, and may take no further will or packet id.
bool mqtt_sessions_are_overfull(const struct mqtt_service *s);

struct mqtt_session_change {
    const struct mqtt_key *key;
    const struct mqtt_record *old;             // The change fails unless this is what is stored. May be NULL.
    const struct mqtt_session_record *record;  // NULL deletes the old one.
    // What the one writer that succeeds does with the old session.
    bool publishes_will, leaves_shared_queues, deletes_queue;
};
void mqtt_session_write(struct mqtt_service *s, const struct mqtt_session_change *change, meta_done_fn *done,
                        void *ctx);

// ---- retained messages ----

// Stores the message, or clears its topic if it has no payload. Returns false, and calls nothing, if a limit
// does not allow it.
MUST_USE bool mqtt_retain(struct mqtt_service *s, struct span vhost, const struct mqtt_message *m,
                          meta_done_fn *done, void *ctx);
MUST_USE bool mqtt_retained_read(const struct mqtt_record *record, struct span *vhost,
                                 struct mqtt_message *out);
bool mqtt_message_has_expired(const struct mqtt_service *s, const struct mqtt_message *m);
