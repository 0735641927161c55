// SPDX-License-Identifier: Apache-2.0
// Keeping a worker that was frozen or cut off from publishing for connections that have been replaced.
//
// A new connection waits MQTT_ROUND_TIMEOUT_MS for a silent node, and then writes the record of its client
// id. A PUBLISH may have passed the gate long before it is handled, so the worker passes it again. A ticket
// covers all publishes for somewhat less than that time, minus that of a lease if one may have proven it.
#include "node/base/retry.h"
#include "node/protocol/mqtt/client.h"

enum { LEASE_MS = MQTT_ROUND_TIMEOUT_MS - 500 };
enum { REUSE_MS = LEASE_MS - METASTORE_LEASE_MS };  // For a ticket that a lease may have proven.
static_assert(REUSE_MS > 0, "a standing lease ends in time");

// The gate itself finds out only when somebody enters it.
bool mqtt_sees_majority(const struct mqtt_service *s)
{
    const struct gate *gate = mqtt_gate(s);
    return gate->source.sees_majority(gate->source.ctx);
}

bool mqtt_has_majority(const struct mqtt_service *s)
{
    return gate_trouble(mqtt_gate(s)) == RC_OK && mqtt_sees_majority(s);
}

// A ticket that comes too late is followed by one that lasts longer, but may need the metadata leader. If
// that is late, the worker may have been frozen. If the next is late too, the node is slow, and goes on.
static void on_passed(struct gate_wait *w)
{
    struct mqtt_service *s = container_of(w, struct mqtt_service, lease.at_gate);
    struct mqtt_lease *lease = &s->lease;
    const uint64_t now = mqtt_now_ns(s);
    if (lease->needs_barrier) {
        const bool is_late = now >= lease->asked_at_ns + LEASE_MS * NS_PER_MS;
        lease->until_ns = (is_late && lease->was_late ? now : lease->asked_at_ns) + LEASE_MS * NS_PER_MS;
        lease->was_late = is_late;
    } else {
        lease->until_ns = lease->asked_at_ns + REUSE_MS * NS_PER_MS;
    }
    lease->needs_barrier = now >= lease->asked_at_ns + REUSE_MS / 2 * NS_PER_MS;
    lease->was_late &= lease->needs_barrier;
    mqtt_schedule_some(&lease->waiting, UINT32_MAX);
}

bool mqtt_lease_holds(struct mqtt_client *c)
{
    struct mqtt_lease *lease = &c->service->lease;
    const uint64_t now = mqtt_now_ns(c->service);
    if (now < lease->until_ns) {
        return true;
    }
    if (list_is_empty(&lease->at_gate.link)) {
        struct gate *gate = mqtt_gate(c->service);
        uint64_t ticket = gate_enter(gate);
        if (lease->needs_barrier && !gate_has_passed(gate, ticket)) {
            ticket = gate_enter_by_barrier(gate);
        }
        if (gate_has_passed(gate, ticket)) {
            lease->was_late = lease->needs_barrier = false;
            lease->until_ns = now + REUSE_MS * NS_PER_MS;
            return true;
        }
        lease->asked_at_ns = now;
        gate_wait(gate, &lease->at_gate, ticket, on_passed);
    }
    mqtt_wait_in(c, &lease->waiting);
    return false;
}

bool mqtt_lease_has_majority(struct mqtt_client *c)
{
    if (mqtt_lease_holds(c) && mqtt_has_majority(c->service)) {
        return true;
    }
    mqtt_schedule_at(c, mqtt_now_ns(c->service) + retry_longest_ns(RETRY_FAILED));
    return false;
}
