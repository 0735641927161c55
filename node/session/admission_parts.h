// SPDX-License-Identifier: Apache-2.0
// What admission.c and admission_rates.c share. Thread: the worker's.
#pragma once
#include "node/session/service.h"

// A request passes the user's rates first, so that a slow user takes no place in the queue of its vhost.
enum admission_step {
    ADMISSION_IDLE,
    ADMISSION_AT_USER,
    ADMISSION_AT_VHOST,
    ADMISSION_PASSED,  // The request is granted when it is made again.
};

struct admission_gate {
    struct list link;          // admissions.all
    struct list changed_link;  // admissions.changed
    struct session_service *service;
    struct session *session;  // May be NULL.
    struct span names[QUOTA_OWNERS];
    struct quota_rule *rules[QUOTA_OWNERS];  // Either may be NULL.
    uint64_t rates_versions[QUOTA_OWNERS];   // Of those rules; 0 for NULL.
    bool is_blocked;                         // A request waits for its vhost.
    bool was_held, was_rejecting;            // As the session was last told.
    bool must_resume;                        // A wait has been ended outside the turn.
    bool has_hung_up;
    bool is_stopping;  // See admission_note_stop.

    // The request to read a large message.
    enum admission_step intake;
    struct list intake_link;  // quota_intake.gates
    uint64_t intake_bytes, intake_since_ns;

    // The request to pay for a complete one.
    enum admission_step payment;
    uint64_t amounts[RATE_UNITS], payment_since_ns;
    struct rate_waiter waiter;
    struct rate_cost paid[QUOTA_OWNERS];   // At the steps that it has passed.
    struct rate_mark marks[QUOTA_OWNERS];  // From before those payments.
    uint64_t share_ns[QUOTA_OWNERS];       // What it may still take out of turn.

    void (*resume)(void *ctx);
    void *ctx;
};

static inline bool admission_step_waits(enum admission_step step)
{
    return step == ADMISSION_AT_USER || step == ADMISSION_AT_VHOST;
}

// admission_rates.c
bool admission_may_read(struct admission_gate *a, uint64_t bytes);
void admission_leave_rates(struct admission_gate *a);
void admission_poll_rates(struct timer *t);  // The callback of quota_waits.timer.
