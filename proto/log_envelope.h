// SPDX-License-Identifier: Apache-2.0
// Packs and unpacks the appends and acknowledgements of cluster_log.proto, which nodes exchange for every
// message. The bytes and the structs are those of protobuf-c, whose table-driven code takes several times as
// many instructions. A field that is added to these messages must be added here too, which a test checks.
#pragma once
#include "node/base/buf.h"
#include "proto/cluster_log.pb-c.h"
#include "proto/pb_arena.h"

enum { LOG_ENVELOPE_RUNS_MAX = 64 };  // The most numbers in the `runs` of a header.

// These append one element of `items` to a batch.
void log_envelope_put_append(struct buf *batch, const Cluster__AppendHeader *a);
void log_envelope_put_ack(struct buf *batch, const Cluster__Ack *a);

// These return false if the envelope is malformed, or too large for the arena that holds its items. They skip
// unknown fields.
MUST_USE bool log_envelope_read_appends(struct span envelope, struct pb_arena *arena,
                                        Cluster__AppendBatch *out);
MUST_USE bool log_envelope_read_acks(struct span envelope, struct pb_arena *arena, Cluster__AckBatch *out);
