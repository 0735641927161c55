// SPDX-License-Identifier: Apache-2.0
// The retained messages of the cluster, as one worker uses them. They are records of the metadata store
// (docs/internals/formats.md), and each node has one index of them for all its workers. Owner thread: the
// worker's.
#pragma once
#include "metastore/reading.h"
#include "node/protocol/mqtt/sessions/store.h"

struct retained_index;

enum { MQTT_OWED_BYTES_MAX = UINT16_MAX };  // A session keeps a larger record by a pin, and not by a copy.

struct mqtt_retained {
    struct retained_index *index;
    uint64_t events;         // How many this worker has been told of (retained_index.c).
    uint64_t due_ns;         // When retained_expiry.c looks again. Only the first worker does.
    uint32_t deletions;      // Those of it that have no answer yet.
    uint64_t deliveries;     // Counts those to lasting sessions, for their fingerprints.
    uint64_t writing_bytes;  // Of this worker's clients.
    struct list waiting;     // mqtt_client.steps.link: they wait for one of those writes to end.
    uint64_t scan_steps;     // What the scans of all clients have taken in this turn,
    struct list deferred;    // and those that go on in a later one, in their order (retained_send.c).
};

struct mqtt_retained_usage {
    uint64_t count;
    uint64_t bytes;   // Of the records.
    uint64_t memory;  // Of the index, without the records that it caches.
};

// ---- retained_index.c ----

// `node_state` is the same for all workers of the node.
void mqtt_retained_init(struct mqtt_service *s, _Atomic(void *) *node_state);
// The store passes on what it is told. A change may be of any record.
void mqtt_retained_on_change(struct mqtt_service *s, const struct meta_change *change);
void mqtt_retained_on_reset(struct mqtt_service *s);
void mqtt_retained_on_loaded(struct mqtt_service *s);
struct mqtt_retained_usage mqtt_retained_usage(const struct mqtt_service *s, struct span vhost);
bool mqtt_retained_exists(const struct mqtt_service *s, struct span vhost, struct span topic);

// ---- retained_expiry.c ----

void mqtt_retained_turn(struct mqtt_service *s);

// ---- retained_send.c ----

void mqtt_retained_scans_turn(struct mqtt_service *s);

// ---- retained_read.c: messages come in the order of topic_tree.h, and expired ones are left out ----

struct mqtt_retained_info {
    struct span topic;
    uint64_t payload_bytes;
    uint8_t qos;
    int64_t published_at_ms;
    int64_t expires_at_ms;  // 0: never.
};
// Passes at most `count_max` messages that match the filter and follow `after`, and moves that on. It starts
// empty. An empty filter matches everything. Returns whether there may be more, which it also does after a
// bounded amount of work without a match. `each` runs under the index's lock, so of this file it may only
// call mqtt_retained_clear.
bool mqtt_retained_list(const struct mqtt_service *s, struct span vhost, struct span filter,
                        struct buf *after, uint32_t count_max,
                        void (*each)(void *ctx, const struct mqtt_retained_info *info), void *ctx);
// A quick look. If it returns false, nothing matches.
bool mqtt_retained_may_match(const struct mqtt_service *s, struct span vhost, struct span filter);

struct mqtt_page_query {
    struct span vhost, filter, after;  // As for mqtt_retained_list.
    uint64_t until;                    // Messages that were stored after this index are left out.
    uint32_t count_max, bytes_max;     // A single message may be larger.
    void (*ready)(void *ctx);          // Called if the page was not ready at once. It may free the page.
    void *ctx;
};

// Some whole messages. Its memory is charged to BUDGET_OUTPUT.
struct mqtt_page {
    bool is_ready;     // All that follows is valid.
    bool has_more;     // The next page may have further messages. This one can be empty all the same.
    struct buf after;  // For the next page.
    struct buf items;  // For mqtt_page_next.
    struct mqtt_key parts_key;  // By which its last message above MQTT_OWED_BYTES_MAX can be pinned.

    // These belong to retained_read.c.
    struct mqtt_service *service;
    struct mqtt_page_query query;
    struct buf start;  // The query's `after`.
    struct meta_reading reading;
    uint64_t charged;
    bool is_abandoned;
};

struct mqtt_page_item {
    struct span record;  // For mqtt_retained_read.
    bool is_recent;      // It was stored in the last seconds, so its live copy may still be on its way.
};

struct mqtt_page *mqtt_page_read(struct mqtt_service *s, const struct mqtt_page_query *query);
// Reads the one message that the head names, and is empty if that is gone. Of the query, it uses the
// callback.
struct mqtt_page *mqtt_page_read_pinned(struct mqtt_service *s, const struct mqtt_retained_head *head,
                                        const struct mqtt_page_query *query);
// `r` starts as a reader of the page's items.
bool mqtt_page_next(struct reader *r, struct mqtt_page_item *out);
void mqtt_page_free(struct mqtt_page *page);  // Also takes NULL, and one that is not ready.

// ---- retained_pins.c ----

bool mqtt_owed_pins(const struct mqtt_owed *owed, struct mqtt_retained_head *head);
// Adds the pins of a stored outbox, or takes them away if `sign` is -1.
void mqtt_pins_count(struct mqtt_service *s, struct mqtt_vhost_records *v, struct span outbox, int sign);
// Finds the pin with the lowest key above `after`. It fills in what mqtt_page_read_pinned needs.
bool mqtt_pins_next(const struct mqtt_service *s, struct span vhost, const struct mqtt_key *after,
                    struct mqtt_retained_head *out);
// Whether the limit of sessions allows it.
bool mqtt_may_pin(const struct mqtt_service *s, struct span record, const struct mqtt_key *key);

// ---- retained_limits.c ----

// Room for writes that are under way. It starts zeroed.
struct mqtt_reservation {
    struct mqtt_retained_usage growth;
    bool is_guarded;  // It takes some of the last room, so its command needs mqtt_reservation_guard.
    uint64_t guard_version;
};

enum mqtt_room {
    MQTT_HAS_ROOM,
    MQTT_ROOM_IS_RESERVED,  // The answer depends on how other writes end.
    MQTT_HAS_NO_ROOM,
};

// Adds room for a record of that size to the reservation, if there is any. A message may always replace one
// that is no smaller. A writer that cannot wait gets whatever is not reserved.
enum mqtt_room mqtt_retained_reserve(struct mqtt_service *s, struct mqtt_reservation *r, struct span vhost,
                                     struct span topic, size_t bytes, bool can_wait);
// Makes the command fail with a conflict if another node takes some of the last room first.
void mqtt_reservation_guard(const struct mqtt_reservation *r, struct meta_command *command);
void mqtt_reservation_release(struct mqtt_service *s, struct mqtt_reservation *r);

// ---- retained_write.c ----

// Adds the storing of a record of at most META_PAYLOAD_MAX to a command.
void mqtt_retained_store(struct meta_command *command, struct span topic, struct span record);
void mqtt_retained_clear(struct meta_command *command, struct span vhost, struct span topic);
// Does one of these for a will. Returns false, and adds nothing, if a limit does not allow it.
MUST_USE bool mqtt_retained_add(struct mqtt_service *s, struct meta_command *command,
                                struct mqtt_reservation *r, struct span vhost, const struct mqtt_message *m);

// Adds what completes a pin of that record. The command fails with RC_NOT_FOUND if the parts have just gone.
void mqtt_retained_pin(const struct mqtt_service *s, struct meta_command *command, struct span record,
                       const struct mqtt_key *key);

// Adds a writer's conditions to its last command, or returns false to end the write with RC_CONFLICT.
typedef bool mqtt_conditions_fn(void *ctx, struct meta_command *command);
// Stores a copy of a larger record in several commands. `conditions` may be NULL.
void mqtt_retained_store_large(struct mqtt_service *s, struct span record, mqtt_conditions_fn *conditions,
                               meta_done_fn *done, void *ctx);
// Stores a record as the parts that restored sessions have pinned, unless they exist. Its topic stays as it
// is.
void mqtt_retained_restore_pinned(struct mqtt_service *s, struct span record, struct span parts_key,
                                  meta_done_fn *done, void *ctx);
