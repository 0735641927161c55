// SPDX-License-Identifier: Apache-2.0
// Keeping a worker that was frozen or cut off from publishing for connections that have been replaced.
//
// A new connection waits MQTT_ROUND_TIMEOUT_MS for a silent node, and then writes the record of its client
// id. So a worker may publish for its clients for a somewhat shorter time after the start of a read barrier.
// The barrier is renewed in the background while they publish, and not at all while they are idle. They need
// not wait for it while the node has a standing lease.
//
// A worker that finds no majority goes on serving its clients, and keeps asking.
#include "node/protocol/mqtt/client.h"

enum {
    LEASE_MS = MQTT_ROUND_TIMEOUT_MS - 500,
    RENEW_MS = 1000,
    BARRIER_TIMEOUT_MS = 2000,
    FROZEN_MS = BARRIER_TIMEOUT_MS + 1000,  // A barrier that fails so late says nothing about the present.
};

static_assert(RENEW_MS < LEASE_MS, "a lease is renewed before it ends");
static_assert((int)METASTORE_LEASE_MS <= LEASE_MS, "a standing lease ends in time");

static void on_barrier(void *ctx, const struct meta_result *result)
{
    struct mqtt_service *s = ctx;
    struct mqtt_lease *lease = &s->lease;
    const uint64_t now = mqtt_now_ns(s), asked_at = lease->asked_at_ns;
    assert(lease->is_asking);
    assert(asked_at <= now);
    lease->is_asking = false;
    if (result->rc == RC_OK) {
        lease->has_majority = true;
        lease->until_ns = asked_at + LEASE_MS * NS_PER_MS;
    } else if (now < asked_at + FROZEN_MS * NS_PER_MS) {
        lease->has_majority = false;
        lease->until_ns = now + LEASE_MS * NS_PER_MS;
    }
    mqtt_schedule_some(&lease->waiting, UINT32_MAX);
}

static bool is_due(const struct mqtt_service *s)
{
    return !s->lease.is_asking &&
           (!list_is_empty(&s->lease.waiting) || (!s->lease.has_majority && map_count(&s->clients) > 0));
}

static void renew(struct mqtt_service *s, uint64_t now_ns)
{
    struct mqtt_lease *lease = &s->lease;
    if (!lease->is_asking && now_ns >= lease->renew_at_ns) {
        lease->is_asking = true;
        lease->asked_at_ns = now_ns;
        lease->renew_at_ns = now_ns + RENEW_MS * NS_PER_MS;
        metastore_fence(s->metastore, s->shared->cluster.worker, BARRIER_TIMEOUT_MS, on_barrier, s);
    }
}

bool mqtt_lease_holds(struct mqtt_client *c)
{
    struct mqtt_service *s = c->service;
    const uint64_t now = mqtt_now_ns(s);
    renew(s, now);
    if (now < s->lease.until_ns || metastore_holds_lease(s->metastore, s->shared->cluster.worker)) {
        return true;
    }
    mqtt_wait_in(c, &s->lease.waiting);
    return false;
}

void mqtt_lease_renew(struct mqtt_service *s)
{
    renew(s, mqtt_now_ns(s));
}

bool mqtt_lease_has_majority(struct mqtt_client *c)
{
    if (mqtt_lease_holds(c) && c->service->lease.has_majority) {
        return true;
    }
    mqtt_wait_in(c, &c->service->lease.waiting);
    return false;
}

void mqtt_lease_turn(struct mqtt_service *s)
{
    if (is_due(s)) {
        mqtt_lease_renew(s);
    }
}

uint64_t mqtt_lease_next(const struct mqtt_service *s)
{
    return is_due(s) ? s->lease.renew_at_ns : UINT64_MAX;
}
