// SPDX-License-Identifier: Apache-2.0
// The promises of Raft, checked from outside the engine. A broken one ends the run (transcript.h).
#pragma once
#include "tests/explore/state.h"

void check_output(uint32_t n, const struct consensus_out *out);  // After the host has carried it out.
void check_new_packet(const struct packet *p);
void check_leaving_packet(const struct packet *p);  // When nothing gates it any more.
void check_disks(void);                             // After a disk has changed.
void check_lease_holders(void);                     // After a lease was used.
