// SPDX-License-Identifier: Apache-2.0
// A message as queues store it, and the headers that the broker adds to it.
//
// The stored encoding is that of AMQP 0-9-1: raw properties (proto/amqp09/content.h) and a body. A message is
// converted only when it leaves by another protocol. Beside the properties, a message can have annotations: a
// field table that only the broker writes. Today they record the message's deaths. Clients can forge an
// x-death header but not an annotation, so counting and cycle detection read only the annotations.
//
// Every function is pure and may run on any thread. Properties must have been checked when they were
// published.
#pragma once
#include "node/base/buf.h"

// Why a message left its queue without an acknowledgement. The values are stored in logs.
enum message_death_reason {
    MESSAGE_REJECTED = 0,
    MESSAGE_EXPIRED = 1,
    MESSAGE_MAXLEN = 2,
    MESSAGE_DELIVERY_LIMIT = 3,
};
enum { MESSAGE_DEATH_REASONS = MESSAGE_DELIVERY_LIMIT + 1 };

// The reason as x-death spells it, such as "delivery_limit".
const char *message_death_reason_name(enum message_death_reason reason);

// All spans are borrowed.
struct stored_message {
    struct span exchange;
    const struct span *routing_keys;  // The published key, then those of CC and BCC.
    const bool *bcc;                  // Marks the keys that are hidden from consumers. May be NULL.
    uint32_t routing_keys_count;
    struct span header;       // Raw properties: the flags and the properties that are present.
    struct span annotations;  // A field table without its length; may be empty.
    struct span body;
};

struct message_death {
    enum message_death_reason reason;
    struct span queue;
    uint64_t time_s;          // Seconds since 1970.
    uint32_t delivery_count;  // Its failed deliveries in this queue. They are added to those in earlier ones.
    // The new properties must fit into this many bytes; 0: no limit. If they would not, the death is recorded
    // in the annotations only, so that the message can still be delivered.
    size_t header_bytes_max;
};

// Records a death. Appends the message's new properties to `header` and its new annotations to `annotations`.
// The properties lose `expiration` and gain x-death, x-first-death-* and x-last-death-*.
void message_record_death(const struct stored_message *m, const struct message_death *death,
                          struct buf *header, struct buf *annotations);
// Records that an operator moves a message that has died, or may have. Appends as message_record_death does.
// Its delivery counts start again, and its deaths so far no longer make a cycle.
void message_record_move(const struct stored_message *m, struct buf *header, struct buf *annotations);
// The failed deliveries in the queues that have dead-lettered the message.
uint32_t message_earlier_failures(struct span annotations);
// True if the message has died in `queue` before, and since then no consumer has rejected it and no operator
// has moved it. Dead-lettering it to that queue would repeat for ever.
bool message_is_cycle(struct span annotations, struct span queue);
// True if a consumer has had the message in a queue that then dead-lettered it.
bool message_was_delivered(struct span annotations);

// A delivery adds at most this many bytes to the stored properties: a header table with two counts.
enum { MESSAGE_COUNTS_BYTES_MAX = 56 };

// Returns the properties with x-acquired-count and x-delivery-count, each only if it is not zero. The result
// is `header` itself if both are zero, and otherwise lies in `out`. Both buffers are overwritten.
struct span message_with_counts(struct span header, uint32_t acquired_count, uint32_t delivery_count,
                                struct buf *out, struct buf *scratch);
