// SPDX-License-Identifier: Apache-2.0
// The layouts that release 0.2.0 has for stream and courier packets (docs/internals/formats.md). They are
// sent until a rolling upgrade is complete, and always accepted.
#pragma once
#include "node/carrier/carrier.h"

// Whether 0.2.0 has a layout for this packet. Later kinds of courier packets exist only in the new one.
bool carrier_legacy_can_encode(const struct carrier_envelope *e);
// Appends the envelope of a frame of `e->type`. If the layout has the payload in the envelope, that is copied
// there and `*raw_count` becomes 0.
void carrier_legacy_encode(struct carrier_envelope *e, const struct iovec *raw, int *raw_count,
                           struct buf *out);
// Decodes a FRAME_STREAM_LEGACY or FRAME_COURIER_LEGACY. `part` borrows from the frame. RC_MALFORMED.
MUST_USE enum rc carrier_legacy_decode(const struct frame *f, struct carrier_envelope *e, struct span *part);
// Once a packet is whole, moves the head at the start of its payload into `e`, if the layout has one there.
// The head borrows from the payload. RC_MALFORMED.
MUST_USE enum rc carrier_legacy_decode_payload(struct carrier_envelope *e, struct span *payload);
