// SPDX-License-Identifier: Apache-2.0
// How far each queue of a primary was copied. A standby stores this at its promotion, so that both sites can
// tell later which messages are only on the former primary.
// Thread: worker 0.
#pragma once
#include "node/standby/node.h"

// Ids are those of queue_scan.h, so a stream's are one above its offsets. A queue without a position has none
// of its messages on the other site.
struct copy_position {
    uint64_t source;                    // First: the key. It is the queue's group on the primary.
    uint64_t copied;                    // The rounds have copied the persistent messages up to this id.
    uint64_t recovered;                 // All messages up to this id are on the other site.
    uint64_t chunk_offset, chunk_hash;  // Of a stream's last copied chunk, as in struct stream_position.
};

struct copy_positions {
    // The positions hold for the cluster with this hash, if it has taken `cuts` cuts for the standby `id`.
    uint64_t cluster, id, cuts;
    struct map queues;  // struct copy_position
};

void positions_init(struct copy_positions *p);
void positions_deinit(struct copy_positions *p);
struct copy_position *positions_add(struct copy_positions *p, uint64_t source);  // Or finds it.
// Appends a CopyPositions. What does not fit into one record is left out, which can only cause duplicates.
void positions_pack(const struct copy_positions *p, struct buf *to);
void positions_parse(struct span bytes, struct copy_positions *out);  // Malformed bytes give no positions.
// On the former primary: whether the positions describe the past of this vhost.
bool positions_hold_here(const struct copy_positions *p, const struct mgmt *m, const struct broker_vhost *v);
