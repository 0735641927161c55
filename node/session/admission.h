// SPDX-License-Identifier: Apache-2.0
// Decides whether a publish may go on under the quotas of its vhost and its user (docs/reference/quotas.md).
//
// Every protocol asks through connection_admit before it takes in a message. Links and HTTP ask here. A
// session to which no quota applies has no struct admission_gate, so all this costs it one comparison.
// node/quota supplies the rules, and says when they have changed.
//
// Thread: the worker's. No callback runs inside a call.
#pragma once
#include "node/broker/quotas.h"
#include "node/session/rate.h"
#include "node/session/session.h"

// ---- the rules ----

enum quota_level {
    QUOTA_WITHIN,
    QUOTA_OVER,      // Publishers without a consumer are held.
    QUOTA_FAR_OVER,  // All are.
};

// What the workers of a node count together for one quota. Accesses are relaxed.
struct quota_meter {
    struct rate_bucket buckets[RATE_UNITS];
    _Atomic uint64_t shared_published[RATE_UNITS];  // Counted only for the units that have a rate.
    _Atomic uint64_t shared_refused, shared_throttled_ns;
    _Atomic uint32_t shared_waiting;  // Publishers that wait for these rates now.
};

// One quota as one worker sees it.
struct quota_rule {
    struct quota_meter *meter;
    uint64_t rates[RATE_UNITS];  // For each second; 0: none.
    uint64_t rates_version;      // Changes with them, and is never the same for two rules of a worker.
    enum quota_level level;
    bool rejects;  // The overflow is reject-publish.
    // While it is over, this names the vhost and the key. It fits into a short string of AMQP.
    char reason[UINT8_MAX + 1];
};

struct quota_source {
    const struct quota_rule *(*find)(void *ctx, enum quota_owner owner, struct span name);
    // A courier's packet of the kind QUOTA_USE has arrived.
    void (*received)(void *ctx, uint32_t node, uint64_t incarnation, uint64_t number, struct span payload);
    void *ctx;
};
void session_service_set_quota_source(struct session_service *s, const struct quota_source *source);
// NULL if there is no such quota. It is valid until the end of the turn.
const struct quota_rule *session_service_quota_rule(struct session_service *s, enum quota_owner owner,
                                                    struct span name);
// Rules have come, gone or changed. One that `find` no longer gives must stay valid until this returns.
void session_service_quotas_changed(struct session_service *s);
uint64_t session_service_quota_changes(const struct session_service *s);  // Counts those calls.
// Sends such a packet to worker 0 of another node. It may be lost.
void session_service_send_quota_use(struct session_service *s, uint32_t node, uint64_t number,
                                    struct span payload);

// For what the broker publishes by itself.
bool vhost_is_over_quota(struct session_service *s, struct span vhost);
void vhost_count_refused(struct session_service *s, struct span vhost);

// ---- one publisher, or all those of a session ----

struct admission_request {
    uint64_t messages, bytes;
    bool can_be_refused;       // The publisher would learn of a refusal.
    bool is_held_by_protocol;  // Its protocol has another way to block it, so only the rates apply here.
};

enum admission_verdict { ADMISSION_GRANTED, ADMISSION_BLOCKED, ADMISSION_THROTTLED };

// For a publisher without a session. The names are copied. Returns NULL if no quota applies.
struct admission_gate *admission_create(struct session_service *s, struct span vhost, struct span user);
void admission_destroy(struct admission_gate *a);  // Accepts NULL.

// Unless the request is granted, `resume` is called when it should be made again. One that can be refused is
// granted under reject-publish, and its owner asks admission_refuses when the message is complete.
enum admission_verdict admission_ask(struct admission_gate *a, const struct admission_request *request,
                                     void (*resume)(void *ctx), void *ctx);
// Counts what has been published without asking. Later publishes wait for it.
void admission_charge(struct admission_gate *a, uint64_t messages, uint64_t bytes);
// The same for a publisher that cannot ask first, and pauses while admission_is_throttled instead. `resume`
// is called when that ends.
void admission_charge_and_wait(struct admission_gate *a, uint64_t messages, uint64_t bytes,
                               void (*resume)(void *ctx), void *ctx);
// Gives up the request that waits, if there is one. `resume` is not called.
void admission_cancel(struct admission_gate *a);
uint64_t admission_wait_ms(const struct admission_gate *a);  // How long it is still throttled.
void admission_count_refused(struct admission_gate *a, uint64_t messages);

struct admission_status {
    bool is_held;        // The vhost is over its quota by enough to stop this publisher.
    bool rejects;        // The overflow is reject-publish.
    bool is_blocked;     // A request waits for the vhost.
    bool is_throttled;   // A request waits for a rate.
    const char *reason;  // While it is held.
};
struct admission_status admission_status_of(const struct admission_gate *a);

// These accept NULL.
static inline bool admission_is_held(const struct admission_gate *a)
{
    return a && admission_status_of(a).is_held;
}

static inline bool admission_refuses(const struct admission_gate *a)
{
    return admission_is_held(a) && admission_status_of(a).rejects;
}

// Whether the protocol should show the publisher as blocked.
static inline bool admission_blocks(const struct admission_gate *a)
{
    return admission_is_held(a) && (!admission_status_of(a).rejects || admission_status_of(a).is_blocked);
}

static inline bool admission_is_throttled(const struct admission_gate *a)
{
    return a && admission_status_of(a).is_throttled;
}

// A session with a consumer is held only at QUOTA_FAR_OVER. Subscriptions count themselves.
void session_count_consumer(struct session *session, bool has_come);
