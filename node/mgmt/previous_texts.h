// SPDX-License-Identifier: Apache-2.0
// Release 0.8.0 sends no codes, so its failures are recognised by their texts. Nothing else may search
// Warren's own messages. This header and its source file go with the release after 0.9.0. Any thread.
#pragma once
#include "consensus/peer/peer_net.h"
#include "node/mgmt/error_code.h"

// The code that this release would have put into an answer that has none.
enum error_code previous_texts_code(const json_t *answer);
// The "link_code" of an answer from a standby's client, or what this release would have sent instead.
uint16_t previous_texts_link_code(const json_t *answer);
// The peer's `refusal_kind`, or what this release would have sent instead of REFUSED_DENIED.
enum peer_refusal previous_texts_refusal(const struct peer_info *peer, const char *own_name);
