// SPDX-License-Identifier: Apache-2.0
// links: node/base node/queue/fifo proto gen
// A session's first get shares the commit of its open, and may leave the session to the next channel.
#include "tests/unit/node/queue/session_answers.h"
#include "tests/unit/suite.h"

START_TEST(a_get_that_follows_a_refused_open_is_answered_in_the_next_session)
{
    struct world *w = world_create(1, settings_plain());
    rounds(w, 40);
    const uint32_t node = _i ? 4 : w->leader;
    struct answers published = {0}, a = {0};
    w->hosts[node].q->next_counter = 100;
    publish(open_on(w, node, &published), "m");
    rounds(w, 40);
    w->hosts[node].q->next_counter = 50;
    struct queue_session *s = open_on(w, node, &a);
    w->hosts[node].q->next_counter = 200;
    queue_session_get(s, 1, false);
    rounds(w, 100);
    ck_assert_uint_eq(s->id.counter, 200);
    ck_assert_uint_eq(a.ended, 0);
    ck_assert_uint_eq(a.gets, 1);
    ck_assert_uint_eq(a.number, 1);
    ck_assert_uint_eq(a.acquired, 0);
    world_destroy(w);
}
END_TEST

struct closing {
    struct queue_wait wait;
    bool is_done;
};
static void a_closed(struct queue_wait *w)
{
    ck_assert(!w->has_lost_settles);
    container_of(w, struct closing, wait)->is_done = true;
}

// Each channel takes one message. The second one requeues it, and the third never settles it.
static uint64_t get_on_new_channels(enum fault fault, uint64_t at)
{
    enum { CHANNELS = 5 };
    struct world *w = world_create(1, settings_plain());
    struct answers published = {0};
    struct queue_session *publisher = open_on(w, 4, &published);
    for (int i = 0; i < CHANNELS; i++) {
        publish(publisher, "m");
    }
    rounds(w, 80);
    w->hosts[4].q->config.spare_session_ms = 200;
    const uint64_t first_event = w->events;
    w->fault = fault;
    w->fault_at = first_event + at;
    uint64_t left = CHANNELS;
    for (int i = 0; i < CHANNELS; i++) {
        struct answers a = {0};
        struct queue_session *s = open_on(w, 4, &a);
        queue_session_get(s, 1, false);
        for (int n = 0; n < 6000 && a.gets == 0; n++) {
            world_round(w);
        }
        ck_assert_uint_eq(a.number, 1);
        ck_assert_uint_eq(a.ready, left - 1);
        if (i != 2) {
            queue_session_settle(s, 0, 1, 1, i == 1 ? QUEUE_RELEASE : QUEUE_ACK);
        }
        left -= i != 1 && i != 2;
        struct closing closing = {.wait.done = a_closed};
        ck_assert(queue_session_close_then(s, QUEUE_END_DISCONNECTED, &closing.wait));
        for (int n = 0; n < 6000 && !closing.is_done; n++) {
            world_round(w);
        }
        ck_assert(closing.is_done);
        rounds(w, 3);
        const struct queue_fsm *f = queue_replica_state(world_replica(w, w->leader));
        ck_assert_uint_eq(f->ready_count, left);
        ck_assert_uint_eq(f->unacked_count, 0);
    }
    const uint64_t events = w->events - first_event;
    world_destroy(w);
    return events;
}

START_TEST(a_get_on_each_new_channel_has_taken_effect_at_its_close_whatever_goes_wrong)
{
    const uint64_t events = get_on_new_channels(FAULT_NONE, 0);
    for (uint64_t at = 1; at <= events; at++) {
        get_on_new_channels((enum fault)_i, at);
    }
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("first_get");
    tcase_set_timeout(t, 240);
    tcase_add_loop_test(t, a_get_that_follows_a_refused_open_is_answered_in_the_next_session, 0, 2);
    tcase_add_loop_test(t, a_get_on_each_new_channel_has_taken_effect_at_its_close_whatever_goes_wrong,
                        FAULT_LOSE, FAULT_STALE_LEADER);
    return suite_run("first get", t);
}
