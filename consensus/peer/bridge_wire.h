// SPDX-License-Identifier: Apache-2.0
// The two frames that open a connection through a third node: the request, and the bridge's answer.
//
// They travel in the clear, because TLS runs between the two ends afterwards. A request is therefore signed
// with a key that only the dialler and the bridge have. Both derive it from the handshake of the dialler's
// control link, which TLS protects if it is turned on. Pure.
#pragma once
#include "consensus/peer/hello.h"

// One for each control link, at both of its ends.
struct bridge_key {
    uint8_t bytes[PEER_MAC_BYTES];
    uint64_t highest;  // The highest request number that was signed, or accepted.
    uint64_t seen;     // On the bridge, bit i is set if the number `highest - i` was accepted.
};

struct bridge_request {
    uint32_t from_node, to_node;
    uint32_t slot;  // Which of the dialler's links to that node this is.
    uint64_t number;
    uint8_t mac[PEER_MAC_BYTES];
};

enum bridge_answer { BRIDGE_UNAVAILABLE, BRIDGE_CONNECTED, BRIDGE_REFUSED };

// Sets the request's number and MAC.
void bridge_request_sign(struct bridge_request *r, struct bridge_key *key);
// Returns true once for each signed request. Requests may arrive up to 63 places out of order.
bool bridge_request_accept(const struct bridge_request *r, struct bridge_key *key);

// These append a whole frame.
void bridge_request_encode(struct buf *to, const struct bridge_request *r);
void bridge_answer_encode(struct buf *to, enum bridge_answer answer);
// These take a frame's envelope, and may return RC_MALFORMED.
MUST_USE enum rc bridge_request_decode(struct span envelope, struct bridge_request *out);
MUST_USE enum rc bridge_answer_decode(struct span envelope, enum bridge_answer *out);
