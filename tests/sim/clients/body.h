// SPDX-License-Identifier: Apache-2.0
// The bodies of messages. A body is its message's id in text, and then bytes that follow from that id.
#pragma once
#include "node/base/buf.h"

enum { BODY_BYTES_MIN = 8 };

void body_put(struct buf *to, uint32_t id, size_t size);
// Returns the id, or 0 if body_put would not have written these bytes.
uint32_t body_read(struct span body);
