// SPDX-License-Identifier: Apache-2.0
#include "consensus/peer/traffic.h"

enum { SLOTS = 64 };
#define RATE_INTERVAL_NS 5000000000ull

struct slot {
    uint32_t node_id;
    struct traffic now;
    uint64_t sampled_ns, sampled_received, sampled_sent;
};
static _Thread_local struct slot slots[SLOTS];
static _Thread_local uint64_t total;

void traffic_count(uint32_t node_id, uint64_t received, uint64_t sent)
{
    struct slot *s = &slots[node_id % SLOTS];
    if (s->node_id != node_id) {
        *s = (struct slot){.node_id = node_id};
    }
    s->now.received += received;
    s->now.sent += sent;
    total += received + sent;
}

uint64_t traffic_total(void)
{
    return total;
}

void traffic_add_to(struct traffic *sum, uint32_t node_id, uint64_t now_ns)
{
    struct slot *s = &slots[node_id % SLOTS];
    if (s->node_id != node_id) {
        return;
    }
    if (s->sampled_ns == 0 || now_ns - s->sampled_ns >= RATE_INTERVAL_NS) {
        const double per_second = s->sampled_ns != 0 ? 1e9 / (double)(now_ns - s->sampled_ns) : 0;
        s->now.received_rate = (double)(s->now.received - s->sampled_received) * per_second;
        s->now.sent_rate = (double)(s->now.sent - s->sampled_sent) * per_second;
        s->sampled_ns = now_ns;
        s->sampled_received = s->now.received;
        s->sampled_sent = s->now.sent;
    }
    sum->received += s->now.received;
    sum->sent += s->now.sent;
    sum->received_rate += s->now.received_rate;
    sum->sent_rate += s->now.sent_rate;
}
