// SPDX-License-Identifier: Apache-2.0
// links: node/base node/queue/fifo proto gen
// The byte credit of deliveries between a leader and a session.
#include "tests/unit/node/queue_world.h"
#include "tests/unit/suite.h"

enum { LEADER = 1, FAR = 4, SMALL = 100 << 10, LARGE = 1 << 20, COUNT = 40 };

static struct world *w;
static struct queue_session *publisher, *session;
static uint32_t delivered;

static void on_deliver(void *ctx, struct queue_session *s, uint32_t consumer, const struct queue_message *m)
{
    ck_assert_uint_eq(m->number, ++delivered);
    ck_assert_uint_eq(m->body.ptr[m->body.len - 1], delivered);
}

static bool on_takes(void *ctx, struct queue_session *s, uint64_t bytes)
{
    return !s->is_paused;
}

static void begin(uint32_t node)
{
    static const struct queue_callbacks CALLBACKS = {.deliver = on_deliver, .takes = on_takes};
    const struct queue_target target = world_target();
    w = world_create(1, settings_plain());
    delivered = 0;
    publisher = queue_session_open(w->hosts[LEADER].q, &target, &CALLBACKS, NULL);
    session = queue_session_open(w->hosts[node].q, &target, &CALLBACKS, NULL);
    queue_session_consume(session, &(struct queue_consume){.consumer = 1, .tag = span_str("t")});
    rounds(w, 50);
}

static void teardown(void)
{
    world_destroy(w);
}

static void publish(int count, size_t bytes)
{
    struct buf body = {0};
    buf_extend(&body, bytes);
    struct span key = span_str("k");
    const struct queue_publish m = {
        .routing_keys = &key, .routing_keys_count = 1, .body = buf_span(&body), .expiry_ms = -1};
    for (int i = 1; i <= count; i++) {
        memset(body.ptr, i, bytes);
        ck_assert_uint_eq(queue_session_publish(publisher, &m), i);
        rounds(w, 3);
    }
    rounds(w, 50);
    buf_deinit(&body);
}

static void pause_and_run(bool is_paused)
{
    queue_session_pause(session, is_paused);
    rounds(w, 200);
}

static uint64_t output_bytes(void)
{
    return w->hosts[FAR].q->config.budget->accounts[BUDGET_OUTPUT].used;
}

// The leader hears of the pause only after it has sent all that it may.
static void pause_late(void)
{
    w->frame_rounds[FAR][LEADER] = UINT32_MAX;
    pause_and_run(true);
    publish(COUNT, SMALL);
    w->frame_rounds[FAR][LEADER] = 0;
    rounds(w, 50);
    ck_assert_uint_eq(delivered, 0);
}

START_TEST(what_is_on_its_way_at_a_pause_is_bounded_and_is_kept)
{
    begin(FAR);
    pause_late();
    ck_assert(output_bytes() > 0 && output_bytes() < QUEUE_WINDOW_MAX / 2);
    pause_and_run(false);
    ck_assert_uint_eq(delivered, COUNT);
    ck_assert_uint_eq(output_bytes() + session->service->metrics.gaps, 0);
}
END_TEST

START_TEST(what_was_kept_goes_back_at_a_cancel_or_a_close)
{
    begin(FAR);
    pause_late();
    if (_i == 0) {
        queue_session_cancel(session, 1);
    } else {
        queue_session_close(session, QUEUE_END_DISCONNECTED);
    }
    rounds(w, 100);
    ck_assert_uint_eq(output_bytes() + delivered, 0);
    ck_assert_uint_eq(queue_replica_state(world_replica(w, LEADER))->ready_count, COUNT);
}
END_TEST

START_TEST(a_new_connection_loses_neither_credit_nor_what_was_kept)
{
    begin(FAR);
    pause_late();
    for (int i = 0; i < 20; i++) {
        world_reset_wire(w, FAR, LEADER);
        rounds(w, i);
    }
    pause_and_run(false);
    ck_assert_uint_eq(delivered, COUNT);
    ck_assert_uint_eq(output_bytes(), 0);
}
END_TEST

START_TEST(a_large_message_stays_at_the_leader_until_it_is_accepted)
{
    begin(FAR);
    w->frame_rounds[FAR][LEADER] = UINT32_MAX;
    publish(1, LARGE);
    ck_assert_uint_eq(delivered, 0);
    ck_assert_uint_ge(output_bytes(), LARGE);
    w->frame_rounds[FAR][LEADER] = 0;
    rounds(w, 50);
    ck_assert_uint_eq(delivered, 1);
    ck_assert_uint_eq(output_bytes(), 0);
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("queue_grants");
    tcase_set_timeout(t, 60);
    tcase_add_checked_fixture(t, NULL, teardown);
    tcase_add_test(t, what_is_on_its_way_at_a_pause_is_bounded_and_is_kept);
    tcase_add_loop_test(t, what_was_kept_goes_back_at_a_cancel_or_a_close, 0, 2);
    tcase_add_test(t, a_new_connection_loses_neither_credit_nor_what_was_kept);
    tcase_add_test(t, a_large_message_stays_at_the_leader_until_it_is_accepted);
    return suite_run("queue_grants", t);
}
