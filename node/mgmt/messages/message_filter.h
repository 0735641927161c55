// SPDX-License-Identifier: Apache-2.0
// The options with which an operator chooses messages of a queue (docs/reference/browse-and-redrive.md).
// A filter borrows from the request. Once it is made, any thread may use it.
#pragma once
#include "node/mgmt/operation.h"
#include "node/queue/queue_scan.h"

#define MESSAGE_FILTER_USAGE                                                                                 \
    "[--header NAME=VALUE] [--routing-key KEY] [--group KEY] [--ids IDS] [--state STATE] [--after ID] "      \
    "[--limit COUNT]"

enum {
    MESSAGE_STATES_ALL = (1 << QUEUE_MESSAGE_STATES) - 1,
    MESSAGE_STATES_REMOVABLE = 1 << QUEUE_IS_READY | 1 << QUEUE_IS_DELAYED,
};

struct message_filter {
    const char *header;            // "NAME=VALUE", or "NAME" for any value. May be NULL.
    const char *routing_key;       // May be NULL.
    const char *group;             // The key of a message group; empty for the keyless one. May be NULL.
    uint64_t fingerprint;          // Of that key.
    uint64_t decoded_fingerprint;  // Of the key that is listed as `group` in base64, or 0.
    struct buf ids;                // Ascending uint64_t; empty for all.
    unsigned states;               // As in struct queue_scan_options.
    uint64_t after, limit;
    bool is_selective;  // It has a header, a routing key, a group, ids or a state.
};

// `states` are those that the operation works on. Returns false after answering the request.
MUST_USE bool message_filter_init(struct message_filter *f, struct mgmt_request *r, unsigned states);
void message_filter_deinit(struct message_filter *f);
bool message_filter_has_id(const struct message_filter *f, uint64_t id);
bool message_filter_matches(const struct message_filter *f, const struct stored_message *m);

// The quorum or classic queue that the first argument names, if the caller may read it. NULL: answered.
const struct broker_queue *request_readable_queue(struct mgmt_request *r);
// Whether the cluster's level allows message groups. Returns false after answering the request.
MUST_USE bool request_has_groups(struct mgmt_request *r);

const char *message_state_name(enum queue_message_state state);
int message_id_compare(const void *a, const void *b);  // For qsort.
// Reads an option that is a whole number of at least `least`, and leaves *value alone if it is absent.
// Returns false after answering the request.
MUST_USE bool request_number(struct mgmt_request *r, const char *name, uint64_t least, uint64_t *value);

enum { GROUP_KEY_LISTED_MAX = 1024 };  // Of a longer key only the start is listed.
// The text for the key of a message group. What cannot be an argument of a command is given in base64.
json_t *group_key_json(struct span key);
