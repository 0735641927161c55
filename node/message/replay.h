// SPDX-License-Identifier: Apache-2.0
// The copy that a replay makes of a message (docs/reference/browse-and-redrive.md). Pure, like message.h.
#pragma once
#include "node/message/message.h"

#define MESSAGE_REPLAYED_FROM "x-replayed-from"

// Holds the result of a call until the next one. It starts zeroed.
struct replay_buffers {
    struct buf original, own, header, moved, annotations, mark, marked;
};
void replay_buffers_deinit(struct replay_buffers *b);

// `m` is the conversion of the bytes that a stream has `stored`. This gives it the encoding that loses
// nothing.
void replay_keep_encoding(struct stored_message *m, struct span stored, struct replay_buffers *b);

struct replay {
    struct span queue;  // Where the message comes from.
    int64_t now_ms;
    uint32_t frame_max;
};
// Makes `m` the copy: it has the mark, and its delivery counts and its lifetime start again. The mark is left
// out of properties that have no room for it. Returns false if they exceed a frame even without it.
MUST_USE bool replay_copy(struct stored_message *m, const struct replay *replay, struct replay_buffers *b);
// The TTL with which the message was published, or -1.
int64_t replay_ttl_ms(struct span header);
