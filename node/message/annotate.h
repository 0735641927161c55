// SPDX-License-Identifier: Apache-2.0
// Annotations that a consumer adds to a message when it gives it back (docs/reference/amqp10.md). Pure, like
// message.h.
//
// They travel as a series of entries: a key with a u8 length, and an encoded AMQP 1.0 value with a u16
// length.
#pragma once
#include "node/message/message.h"

enum { ANNOTATE_BYTES_MAX = 16 << 10, ANNOTATE_KEYS_MAX = 64 };  // For one message.

// Whether the entries are well formed, within both limits, and have different keys. Values are not looked at.
bool annotate_is_valid(struct span entries);
// Returns false unless the key has a value of the type string.
bool annotate_find_string(struct span entries, const char *key, struct span *out);
// Appends the valid entries `newer`, and then those of `older` that have other keys and still fit.
void annotate_merge(struct buf *to, struct span newer, struct span older);
// Appends the entries, but not a delivery time that is later than `now_ms`.
void annotate_put_without_delay(struct buf *to, struct span entries, int64_t now_ms);

// Replaces `*header` and `*body` by those of the message with these entries, which then lie in `storage`. The
// entries become headers unless the properties would exceed `header_bytes_max` (0: no limit). A message in
// AMQP 1.0 also gets them as they are encoded, and its bare message does not change.
void annotate_message(struct span *header, struct span *body, struct span entries, size_t header_bytes_max,
                      struct buf *storage);
