// SPDX-License-Identifier: Apache-2.0
// A connection of the stream protocol that asks for one stored offset in the vhost "/", and then stores later
// ones. A zeroed one is closed.
#pragma once
#include "tests/sim/node/world.h"

struct stored_offset {
    struct world_socket *socket;
    const char *stream;
    struct buf in;
    bool is_known, has_failed;
    uint64_t next;  // Where its consumer resumes.
};

void stored_offset_open(struct stored_offset *o, struct world *w, uint32_t node, const char *stream);
void stored_offset_store(struct stored_offset *o, uint64_t offset);
void stored_offset_close(struct stored_offset *o);
