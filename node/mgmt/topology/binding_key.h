// SPDX-License-Identifier: Apache-2.0
// The name by which the HTTP API tells apart the bindings between one source and one destination. Any thread.
#pragma once
#include "node/base/buf.h"

// Appends the routing key in form encoding, then "~" and a hash if there are arguments. Without either it
// appends "~".
void binding_key_put(struct buf *out, struct span routing_key, struct span arguments);
