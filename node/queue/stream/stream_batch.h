// SPDX-License-Identifier: Apache-2.0
// The payload of PACKET_PUBLISH: what one publisher handed in during one turn. A batch ends up in a single
// chunk, so it is stored whole or not at all.
//
// The payload is the entries as a chunk holds them (head.index bytes), a stream_batch_entry_wire for each
// (head.value of them), and the publisher's reference. head.flag says if it is something else.
#pragma once
#include <assert.h>
#include <stdint.h>

enum {
    STREAM_BATCH_BYTES =
        256 << 10,                // A batch is closed before it would exceed this. One entry may be larger.
    STREAM_CHUNK_ENTRIES = 2048,  // Of a batch and of a chunk, since readers start and give credit by chunk.
    STREAM_BATCH_ENTRIES = 8192,  // A batch from version 0.2 may have this many.
};

// The values of head.flag.
enum stream_batch_kind {
    STREAM_BATCH_OF_ENTRIES = 0,
    STREAM_BATCH_OF_OFFSETS = 1,  // Tracking items.
    STREAM_BATCH_OF_COPY = 2,     // One struct stream_copy.
};

struct stream_batch_entry_wire {
    uint64_t id;
    uint32_t bytes;
    uint32_t records;
    uint32_t filter_hash;
} __attribute__((packed));
static_assert(sizeof(struct stream_batch_entry_wire) == 20, "it is sent as it is");
