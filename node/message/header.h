// SPDX-License-Identifier: Apache-2.0
// The two parts of a stored header. For the files of node/message only.
#pragma once
#include "node/message/message.h"

// encodings.c. Returns NULL if this node does not have the encoding.
const struct message_encoding *encoding_find(uint8_t tag);

// The raw properties at the end of the header. They are empty if a tagged header has none or is cut short.
struct span header_properties(struct span header);
// Appends everything that precedes them.
void header_put_start(struct buf *to, struct span header);
