// SPDX-License-Identifier: Apache-2.0
// The further segments of a received snapshot. Used on the cold thread, unless stated otherwise.
#pragma once
#include "consensus/store/core.h"

// A sealed part, or one whose seal has failed and may have left its name.
struct part {
    struct segment_writer written;  // Only its numbers and its run table are left.
    uint64_t bytes;
};

// All zero at first.
struct parts {
    struct segment_writer open;  // The part that is being written, if `is_open`.
    bool is_open;
    struct buf sealed;  // struct part, in the order of their entries.
};

// Seals the open part, or suspends `head` if this is the first one, and opens the part `seq`.
MUST_USE enum rc parts_open_next(struct parts *p, struct segment_writer *head, uint64_t seq);
// Seals the open part and resumes `head`.
MUST_USE enum rc parts_finish(struct parts *p, struct segment_writer *head);
// Removes the parts and their head, even if that is sealed. After an error the rest is left to the next
// start.
void parts_remove(struct parts *p, struct segment_writer *head);
void parts_deinit(struct parts *p);  // Any thread. Sealed parts stay on disk.

static inline size_t parts_count(const struct parts *p)
{
    return p->sealed.len / sizeof(struct part);
}
static inline struct part *parts_at(const struct parts *p, size_t i)
{
    return (struct part *)(void *)p->sealed.ptr + i;
}
