// SPDX-License-Identifier: Apache-2.0
// Decides whether a publish may go on under the quotas of its vhost and its user (docs/reference/quotas.md).
//
// A publisher asks twice. Before it takes in a message, admission_ask holds it while its vhost is full. Once
// the message is complete and permitted, admission_pay charges the rates, and what no queue stores is
// refunded. Protocols ask through node/connection/admit.h, and links and HTTP ask here. A session to which no
// quota applies has no struct admission_gate, so all this costs it a few comparisons. node/quota supplies the
// rules, and says when they have changed.
//
// Thread: the worker's. No callback runs inside a call.
#pragma once
#include "node/broker/policies/quotas.h"
#include "node/session/rate_payment.h"
#include "node/session/rate_queue.h"
#include "node/session/session.h"

// ---- the rules ----

enum quota_level {
    QUOTA_WITHIN,
    QUOTA_OVER,      // Publishers without a consumer are held.
    QUOTA_FAR_OVER,  // All are.
};

// What the workers of a node count together for one quota. Accesses are relaxed.
struct quota_meter {
    struct rate_queue queue;
    _Atomic uint64_t shared_published[RATE_UNITS];  // Of the units that have a rate, less refunds.
    _Atomic uint64_t shared_refused, shared_throttled_ns;
};

// The publishers of one worker that may not read a large message yet (admission_rates.c).
struct quota_intake {
    struct list gates;
    uint32_t unpaid_count;  // Large messages that have been read, and now wait for these rates.
    uint64_t busy_until;    // The messages that were let in are expected to have arrived by then.
};

// What waits for the rates of one quota on one worker.
struct quota_waits {
    struct session_service *service;
    struct timer timer;              // It is set while `count` is above 0.
    uint32_t count;                  // In the rate's queue and in `intakes`.
    struct list granted;             // See struct rate_waiter.
    struct quota_intake intakes[2];  // For connected clients, and for those that have hung up.
};
void quota_waits_init(struct quota_waits *waits, struct session_service *s);

// One quota as one worker sees it.
struct quota_rule {
    struct quota_meter *meter;
    struct quota_waits waits;
    uint64_t rates[RATE_UNITS];  // For each second; 0: none.
    uint64_t rates_version;      // Changes with them, and is never the same for two rules of a worker.
    enum quota_level level;
    bool rejects;  // The overflow is reject-publish.
    // While it is over, this names the vhost and the key. It fits into a short string of AMQP.
    char reason[UINT8_MAX + 1];
};

struct quota_source {
    struct quota_rule *(*find)(void *ctx, enum quota_owner owner, struct span name);
    // A courier's packet of the kind QUOTA_USE has arrived.
    void (*received)(void *ctx, uint32_t node, uint64_t incarnation, uint64_t number, struct span payload);
    void *ctx;
};
void session_service_set_quota_source(struct session_service *s, const struct quota_source *source);
// NULL if there is no such quota. It is valid until the end of the turn.
struct quota_rule *session_service_quota_rule(struct session_service *s, enum quota_owner owner,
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

// A message of this size is not read while others like it wait for a rate.
enum { ADMISSION_LARGE_BYTES = 64 << 10 };

struct admission_request {
    uint64_t unread_bytes;     // What is known of the message's size, or 0 if all of it has been read.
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
bool admission_has_rates(const struct admission_gate *a);
// Charges the rates for what is about to be stored. If it returns false, `resume` is called when it is the
// publisher's turn, and the same call then succeeds.
MUST_USE bool admission_pay(struct admission_gate *a, uint64_t messages, uint64_t bytes,
                            struct rate_payment *out, void (*resume)(void *ctx), void *ctx);
// Gives back a payment for what has not been stored. publisher_note_payment has that done for a message.
void admission_refund(struct session_service *s, struct span vhost, struct span user, uint64_t messages,
                      const struct rate_payment *paid);
// Takes the first message, of that size, out of a payment for several. `a` may be NULL.
struct rate_payment admission_split_payment(const struct admission_gate *a, struct rate_payment *paid,
                                            uint64_t bytes);
// Counts what has been published without asking. Later publishes wait for it.
void admission_charge(struct admission_gate *a, uint64_t messages, uint64_t bytes);
// The same for a publisher that cannot ask first, and pauses while admission_is_throttled instead. `resume`
// is called when that ends.
void admission_charge_and_wait(struct admission_gate *a, uint64_t messages, uint64_t bytes,
                               struct rate_payment *out, void (*resume)(void *ctx), void *ctx);
// The client has hung up. What it has sent still gets its turns, but connected clients come first.
void admission_note_hangup(struct admission_gate *a);
// A planned stop has begun to close the gate's session. The rates no longer delay what has been read from it,
// which is charged all the same. Returns true if a request was waiting; its `resume` is called at the turn.
bool admission_note_stop(struct admission_gate *a);
// Gives up the requests that wait, and a turn that has not been used. `resume` is not called.
void admission_cancel(struct admission_gate *a);
uint64_t admission_wait_ms(const struct admission_gate *a);  // An estimate, after admission_pay has failed.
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
