// SPDX-License-Identifier: Apache-2.0
// The packets between a standby and its primary (docs/internals/formats.md). Pure; any thread.
//
// A head has five little-endian u32: the request's number, the sizes of the text and of the attachment, the
// CRC32C of those two, and the CRC32C of the head so far. The text and the attachment follow.
#pragma once
#include "node/base/buf.h"
#include "node/base/reader.h"

enum { STANDBY_PACKET_HEAD_BYTES = 20 };

struct standby_packet {
    uint32_t number;  // An answer has that of its request.
    struct span text, attachment;
};
void standby_packet_put(struct buf *to, const struct standby_packet *p);

// Set the limits, and zero the rest. Its memory grows only with the bytes that have arrived.
struct standby_packet_reader {
    size_t text_bytes_max, attachment_bytes_max;
    struct buf bytes;  // The owner frees it.
    bool is_whole;
};
// Takes input up to the end of the next packet, which is valid until the next call. RC_MORE: the input is
// used up. RC_CORRUPT and RC_TOO_LARGE are final.
MUST_USE enum rc standby_packet_read(struct standby_packet_reader *r, struct reader *input,
                                     struct standby_packet *out);
