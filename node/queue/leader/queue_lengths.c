// SPDX-License-Identifier: Apache-2.0
// Tells the history (node/base/history.h) how the length of a queue changes.
//
// A leader's lengths are part of its vhost's total. The replica does not remember its share, because an idle
// queue must cost nothing. Instead, every change of the state between taking and giving up the lead is
// reported as a difference. The state changes only in apply, so the service remembers the lengths at the
// start of the apply that is running.
#include "node/queue/leader/queue_leader.h"

static struct history_lengths lengths_of(const struct queue_replica *r)
{
    const struct queue_fsm *f = queue_replica_state(r);
    const struct queue_extra *extra = queue_fsm_extra(f);
    return (struct history_lengths){{
        [HISTORY_READY] = f->ready_count,
        [HISTORY_UNACKED] = f->unacked_count,
        [HISTORY_WAITING] = extra->delayed.count + extra->schedule.count + queue_fsm_dead_count(f),
    }};
}

static void change_share(const struct queue_replica *r, const struct history_lengths *before,
                         const struct history_lengths *after)
{
    const struct queue_hooks *hooks = &r->service->hooks;
    if (hooks->describe && r->owner) {
        struct span vhost, name;
        hooks->describe(hooks->ctx, r->owner, &vhost, &name);
        history_vhost_lengths(vhost, before, after);
    }
}

// Reports what the running apply has changed so far, and returns the lengths.
static struct history_lengths report_applied(const struct queue_replica *r)
{
    const struct history_lengths now = lengths_of(r);
    struct history_lengths *before = &r->service->applying_lengths;
    if (r->service->applying != r || memcmp(before, &now, sizeof(now)) == 0) {
        return now;
    }
    if (r->leading) {
        change_share(r, before, &now);
        history_queue_changed(r->group, before, &now, HISTORY_LEADER, INT64_MAX);
    } else {
        history_queue_changed(r->group, before, &now, HISTORY_FOLLOWER, queue_replica_state_stamp(r));
    }
    *before = now;
    return now;
}

void queue_lengths_apply_begin(const struct queue_replica *r)
{
    assert(!r->service->applying);
    r->service->applying = r;
    r->service->applying_lengths = lengths_of(r);
}

void queue_lengths_apply_end(const struct queue_replica *r)
{
    report_applied(r);
    r->service->applying = NULL;
}

void queue_lengths_set_role(const struct queue_replica *r, bool leads)
{
    const struct history_lengths now = report_applied(r);
    if (leads != (r->leading != NULL)) {
        change_share(r, leads ? NULL : &now, leads ? &now : NULL);
    }
    history_queue_set(r->group, &now, leads ? HISTORY_LEADER : HISTORY_FOLLOWER);
}
