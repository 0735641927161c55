// SPDX-License-Identifier: Apache-2.0
// The bytes that the calling thread has exchanged with each other node, for listings. Like other metrics they
// are kept for each thread, so counting takes no lock. Node ids that are equal modulo 64 displace each other.
#pragma once
#include <stdint.h>

struct traffic {
    uint64_t received, sent;
    double received_rate, sent_rate;  // Per second.
};

void traffic_count(uint32_t node_id, uint64_t received, uint64_t sent);
uint64_t traffic_total(void);  // In both directions, with all nodes.
// Adds to `sum`. The rates cover the time between the last two calls that were at least five seconds apart.
void traffic_add_to(struct traffic *sum, uint32_t node_id, uint64_t now_ns);
