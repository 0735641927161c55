// SPDX-License-Identifier: Apache-2.0
// The quotas of vhosts and users as the metadata store has them (docs/reference/quotas.md). node/quota
// applies them. broker.h says on which thread these functions run, how long lookups stay valid and how
// operations answer.
#pragma once
#include "node/broker/broker.h"

// The values of these two are sent between nodes.
enum quota_owner { QUOTA_OF_VHOST, QUOTA_OF_USER, QUOTA_OWNERS };
enum quota_key { QUOTA_MAX_BYTES, QUOTA_MAX_MESSAGES, QUOTA_MESSAGE_RATE, QUOTA_BYTE_RATE, QUOTA_KEYS };
enum { QUOTA_STORAGE_KEYS = QUOTA_MESSAGE_RATE };  // The first keys limit storage, and the others are rates.

enum quota_overflow { QUOTA_OVERFLOW_UNSET, QUOTA_OVERFLOW_BLOCK, QUOTA_OVERFLOW_REJECT };

struct broker_quota {
    enum quota_owner owner;
    const char *name;  // Of the vhost or the user.
    bool has[QUOTA_KEYS];
    int64_t limits[QUOTA_KEYS];  // 0 for a key that it does not have.
    enum quota_overflow overflow;
    uint64_t version;  // Of its record, so it is the same on every node.
};

static inline bool quota_limits_storage(const struct broker_quota *q)
{
    return q->has[QUOTA_MAX_BYTES] || q->has[QUOTA_MAX_MESSAGES];
}

const char *quota_owner_name(enum quota_owner owner);           // "vhost" or "user".
const char *quota_key_name(enum quota_key key);                 // Such as "max-bytes".
const char *quota_overflow_name(enum quota_overflow overflow);  // Empty if it is unset.
MUST_USE bool quota_overflow_parse(const char *name, enum quota_overflow *out);

const struct broker_quota *broker_quota_find(struct broker *b, enum quota_owner owner, struct span name);
// Those of vhosts come first.
void broker_quota_each(struct broker *b, void (*each)(void *ctx, const struct broker_quota *q), void *ctx);
uint64_t broker_quotas_version(const struct broker *b);  // Rises when any quota is set or deleted.

MUST_USE bool broker_quota_check(const struct broker_quota *q, struct buf *why);
// Replaces the whole quota. A vhost must exist. A user need not, because it may be one of another back end.
void broker_quota_put(struct broker *b, const struct broker_quota *q, broker_done_fn *done, void *ctx);
// Succeeds if there is none.
void broker_quota_delete(struct broker *b, enum quota_owner owner, const char *name, broker_done_fn *done,
                         void *ctx);

struct map_cursor;
// For an iteration that pauses: map_cursor_next then gives each struct broker_queue of the vhost.
void broker_queue_cursor_open(struct broker_vhost *v, struct map_cursor *cursor);
