// SPDX-License-Identifier: Apache-2.0
// A node's index of retained messages, as the files named retained_* see it.
//
// Thread: any worker's, while it holds `lock`. Each holds it for a bounded piece of work in memory. Only
// SUBSCRIBE and retained publishes take it, and no other message does.
#pragma once
#include "node/protocol/mqtt/service.h"
#include "node/protocol/mqtt/topic_tree.h"
#include <pthread.h>

// It exists while it has a message.
struct retained_vhost {
    struct topic_tree topics;  // Of struct retained_entry.
    uint64_t count, bytes;
    struct span name;  // It lies behind this struct.
};

enum retained_form {
    RETAINED_CACHED,    // Its record lies behind the entry.
    RETAINED_ON_DISK,   // Its record is only in the metadata store.
    RETAINED_IN_PARTS,  // The same, and it has parts. Their struct mqtt_key lies behind the entry.
};

struct retained_entry {
    struct list link;  // retained_index.entries
    struct retained_vhost *vhost;
    struct topic_node *node;
    uint64_t version;
    uint64_t stored_at;  // An index of the metadata store at which it was there.
    int64_t published_at_ms;
    int64_t expires_at_ms;  // 0: never.
    uint32_t record_bytes, payload_bytes;
    uint32_t seen_at_s;   // On the monotonic clock.
    uint32_t generation;  // The index's, when it was last reported.
    struct timer timer;   // For its expiry.
    uint8_t qos, form;
};

// The record above the parts of a large message.
struct retained_parts {
    struct mqtt_key key;
    uint64_t version;
    uint64_t due_ns;  // From then on it is deleted, unless it is pinned or is its topic's message.
    uint32_t generation;
    bool is_complete;
    struct span vhost, topic;  // They lie behind this struct.
};

struct retained_index {
    pthread_mutex_t lock;
    uint64_t events;           // How many have been applied.
    struct map vhosts;         // Name -> struct retained_vhost
    struct list entries;       // In the order in which they were last reported.
    struct map parts;          // Key -> struct retained_parts
    struct timer_heap timers;  // retained_entry.timer, by mqtt_timer_ms.
    uint32_t generation;       // Raised when a snapshot begins to replace the metadata,
    uint32_t
        loaded_generation;  // and when it has done so. Entries from before are gone, and are freed later.
    struct mqtt_retained_usage usage, reserved;
    uint64_t cached_bytes;
    uint64_t guard_version;  // Of the record of retained_limits.c, or 0.
    bool have_parts_changed;
};

struct retained_index *retained_lock(const struct mqtt_service *s);
void retained_unlock(struct retained_index *index);

// Returns NULL if the topic has no message.
struct retained_entry *retained_find(const struct retained_index *index, struct span vhost,
                                     struct span topic);
void retained_entry_free(struct retained_index *index, struct retained_entry *e);
struct mqtt_retained_usage retained_usage_of(const struct retained_index *index, struct span vhost);

// How long a message that has an expiry still lives.
static inline int64_t retained_left_ms(const struct mqtt_service *s, const struct retained_entry *e)
{
    return e->expires_at_ms - e->published_at_ms - mqtt_age_ms(s, e->published_at_ms);
}

static inline bool retained_is_gone(const struct retained_index *index, const struct retained_entry *e)
{
    return e->generation < index->loaded_generation;
}

static inline const struct mqtt_key *retained_parts_key(const struct retained_entry *e)
{
    return e->form == RETAINED_IN_PARTS ? (const struct mqtt_key *)(e + 1) : NULL;
}

// retained_pins.c: the key of the parts into which a message that has none is copied.
struct mqtt_key retained_copy_key(struct span vhost, struct span topic, uint64_t version,
                                  int64_t published_at_ms);
bool retained_is_pinned(const struct mqtt_service *s, struct span vhost, const struct mqtt_key *key);
uint32_t retained_pinned_bytes(const struct mqtt_service *s, struct span vhost, struct span key);  // Or 0.

// ---- paths in the metadata store: they point into their arguments ----

enum { RETAINED_PART_BYTES = 512 << 10 };

struct retained_part_name {
    char text[12];
};
struct meta_path retained_path(const struct mqtt_key *key);
struct meta_path retained_parts_path(const struct mqtt_key *key);
struct meta_path retained_part_path(const struct mqtt_key *key, uint32_t part,
                                    struct retained_part_name *name);
struct meta_path retained_guard_path(void);
