// SPDX-License-Identifier: Apache-2.0
// links: node/base node/queue/fifo proto gen
// Absolute credit (queue_credit.h) together with early deliveries.
#include "node/base/crc32c.h"
#include "node/queue/queue_credit.h"
#include "tests/unit/node/queue_world.h"
#include "tests/unit/suite.h"

enum { CONSUMER = 1, OUTSIDE_NODE = 4, MESSAGES = 8000 };

static struct world *w;
static struct queue_session *session;
static uint32_t credit, delivered;

static void on_deliver(void *ctx, struct queue_session *s, uint32_t consumer, const struct queue_message *m)
{
    ck_assert_msg(credit > 0, "the consumer has got more than its credit");
    credit--;
    delivered++;
    ck_assert_uint_eq(m->number, delivered);
    queue_session_settle(s, consumer, m->number, m->number, QUEUE_ACK);
}

static const struct queue_fsm *state(void)
{
    return queue_replica_state(world_replica(w, w->leader));
}

static void grant(uint32_t count)
{
    credit += count;
    queue_session_grant(session, CONSUMER, count);
}

static void start(uint32_t node)
{
    static const struct queue_callbacks callbacks = {.deliver = on_deliver};
    const struct queue_target target = world_target();
    const struct span key = span_str("k");
    w = world_create(node, settings_plain());
    credit = delivered = 0;
    session = queue_session_open(w->hosts[node].q, &target, &callbacks, NULL);
    for (uint32_t i = 0; i < MESSAGES; i++) {
        queue_session_publish(
            session, &(struct queue_publish){
                         .routing_keys = &key, .routing_keys_count = 1, .body = key, .expiry_ms = -1});
    }
    queue_session_consume(session, &(struct queue_consume){.consumer = CONSUMER, .prefetch = 1, .tag = key});
    queue_session_revoke(session, CONSUMER);
    rounds(w, 500);
    ck_assert_uint_eq(state()->ready_count, MESSAGES);
}

// After a few grants that had to wait, one more is served while nothing is committed.
static void use_a_grant_early(uint32_t count)
{
    for (int i = 0; i < 4; i++) {
        grant(count);
        w->slow_percent = 100;
        rounds(w, 10);
        w->slow_percent = 0;
        rounds(w, 40);
        ck_assert_uint_eq(credit, 0);
    }
    w->slow_percent = 100;
    grant(count);
    rounds(w, 40);
    ck_assert_uint_eq(credit, 0);
}

START_TEST(a_large_grant_does_not_wait_for_its_commit)
{
    start(OUTSIDE_NODE);
    use_a_grant_early(2 * QUEUE_CREDIT_STEP);
    world_destroy(w);
}
END_TEST

// The session sends the grant again, so the new leader has credit that the consumer has used.
START_TEST(a_grant_that_an_election_loses_is_used_once)
{
    start((uint32_t)_i);
    use_a_grant_early(10);
    w->slow_percent = 0;
    world_elect(w, 2, 0, true);
    rounds(w, 1000);
    ck_assert_uint_eq(state()->unacked_count, 0);
    ck_assert_uint_eq(state()->ready_count, MESSAGES - delivered + 10);
    grant(3);
    rounds(w, 500);
    ck_assert_uint_eq(credit, 0);
    ck_assert_uint_eq(state()->unacked_count, 0);
    queue_fsm_check(state());
    world_destroy(w);
}
END_TEST

static void hold(void *ctx, struct queue_session *s, uint32_t consumer, const struct queue_message *m)
{
    delivered++;
    queue_session_taken(s, consumer, m->body.len);
}

// An election falls between the slices. The consumer has credit left, but gets nothing back.
START_TEST(a_closing_session_returns_many_messages_in_slices)
{
    enum { HELD = 3 * QUEUE_RETURN_SLICE + 100 };
    static const struct queue_callbacks callbacks = {.deliver = hold};
    const struct queue_target target = world_target();
    const struct span key = span_str("k");
    w = world_create(1, settings_plain());
    delivered = 0;
    session = queue_session_open(w->hosts[_i].q, &target, &callbacks, NULL);
    for (uint32_t i = 0; i < HELD; i++) {
        queue_session_publish(
            session, &(struct queue_publish){
                         .routing_keys = &key, .routing_keys_count = 1, .body = key, .expiry_ms = -1});
    }
    queue_session_consume(session, &(struct queue_consume){.consumer = CONSUMER, .tag = key});
    for (int i = 0; i < 20000 && delivered < HELD; i++) {
        rounds(w, 1);
    }
    ck_assert_uint_eq(state()->unacked_count, HELD);

    queue_session_close(session, QUEUE_END_DISCONNECTED);
    for (int i = 0; i < 5000 && state()->busy; i++) {
        const uint64_t before = state()->unacked_count;
        rounds(w, 1);
        ck_assert_uint_le(before - state()->unacked_count, QUEUE_RETURN_SLICE);
        if (before == HELD && state()->unacked_count < HELD) {
            world_elect(w, w->leader % MEMBERS + 1, 0, true);
            rounds(w, 1);
        }
    }
    const struct queue_heap *requeued = &queue_fsm_extra(state())->requeued;
    ck_assert_uint_eq(requeued->count, HELD);
    for (uint32_t i = 0; i < HELD; i++) {
        ck_assert_uint_eq(requeued->items[i].message.failed, 1);
    }
    queue_fsm_check(state());
    world_destroy(w);
}
END_TEST

int main(void)
{
    TCase *c = tcase_create("credit");
    tcase_set_timeout(c, 60);
    tcase_add_test(c, a_large_grant_does_not_wait_for_its_commit);
    tcase_add_loop_test(c, a_grant_that_an_election_loses_is_used_once, 1, NODES + 1);
    tcase_add_loop_test(c, a_closing_session_returns_many_messages_in_slices, MEMBERS, NODES + 1);
    return suite_run("queue_credit", c);
}
