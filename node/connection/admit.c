// SPDX-License-Identifier: Apache-2.0
// Pauses a connection for as long as the quotas keep its next publish waiting (admit.h).
#include "node/connection/admit.h"
#include "node/connection/parts.h"

static void resume(void *ctx)
{
    struct connection *c = ctx;
    connection_note_heard(c, connection_now(c));  // A peer that was held back has missed no heartbeat.
    connection_set_pause(c, PAUSE_QUOTA, false);
    connection_set_pause(c, PAUSE_RATE, false);
    connection_wake(c);  // A frame that was put off has also held the connection.
}

enum admission_verdict connection_admit(struct connection *c, const struct admission_request *request)
{
    assert(connection_needs_admission(c));
    const enum admission_verdict verdict = admission_ask(c->session->admission, request, resume, c);
    if (verdict == ADMISSION_GRANTED) {
        c->is_admitted = true;
    } else {
        connection_set_pause(c, verdict == ADMISSION_BLOCKED ? PAUSE_QUOTA : PAUSE_RATE, true);
    }
    return verdict;
}

void connection_charge_frame(struct connection *c, uint64_t bytes)
{
    assert(connection_needs_admission(c));
    admission_charge(c->session->admission, 0, bytes);
    c->is_admitted = true;
}

void connection_cancel_admission(struct connection *c)
{
    if (c->session->admission) {
        admission_cancel(c->session->admission);
    }
    if (c->pauses & (PAUSE_QUOTA | PAUSE_RATE)) {
        resume(c);
    }
}
