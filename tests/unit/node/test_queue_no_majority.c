// SPDX-License-Identifier: Apache-2.0
// links: node/base node/queue/fifo proto gen
// Sessions with a queue that has no majority for long: what was given up meanwhile is not done later, and nothing is lost.
#include "node/base/crc32c.h"
#include "proto/record.h"
#include "queue_world.h"
#include "tests/unit/suite.h"

enum { MESSAGES = 3 };

struct user {
    struct queue_session *s;
    uint64_t settled;
    uint32_t answers;
};
static void on_settled(void *ctx, struct queue_session *s, uint64_t through, const uint64_t *rejected, uint32_t count)
{
    ((struct user *)ctx)->settled = through;
}
static void on_deliver(void *ctx, struct queue_session *s, uint32_t consumer, const struct queue_message *m)
{
    ((struct user *)ctx)->answers++;
}
static void on_consume_done(void *ctx, struct queue_session *s, uint32_t consumer, enum rc rc)
{
    ((struct user *)ctx)->answers++;
}
static void on_get_done(void *ctx, struct queue_session *s, uint64_t token, enum rc rc, const struct queue_message *m,
                        uint64_t ready)
{
    ((struct user *)ctx)->answers++;
}
static void on_purge_done(void *ctx, struct queue_session *s, uint64_t token, uint64_t count)
{
    ((struct user *)ctx)->answers++;
}
static void on_ended(void *ctx, struct queue_session *s, bool is_deleted)
{
    ck_abort_msg("the session ended from the other side");
}

static struct queue_session *open_at(struct world *w, uint32_t node, struct user *u)
{
    static const struct queue_callbacks callbacks = {.settled = on_settled,
                                                     .deliver = on_deliver,
                                                     .consume_done = on_consume_done,
                                                     .get_done = on_get_done,
                                                     .purge_done = on_purge_done,
                                                     .ended = on_ended};
    const struct queue_target target = world_target();
    *u = (struct user){0};
    u->s = queue_session_open(w->hosts[node].q, &target, &callbacks, u);
    return u->s;
}

static void publish(struct world *w, struct user *u, uint32_t count)
{
    const struct span key = span_str("k");
    for (uint32_t i = 0; i < count; i++) {
        queue_session_publish(u->s, &(struct queue_publish){.routing_keys = &key,
                                                            .routing_keys_count = 1,
                                                            .body = span_str("m"),
                                                            .expiry_ms = -1});
    }
    rounds(w, 100);
    ck_assert_uint_eq(u->settled, count);
}

// Nothing is committed from now on. The leader finds out later.
static void lose_majority(struct world *w)
{
    w->slow_percent = 100;
}
static void leader_gives_up(struct world *w)
{
    for (uint32_t n = 1; n <= MEMBERS; n++) {
        world_role(w, n, false, w->term, 0);
    }
}
static void majority_is_back(struct world *w, uint64_t keep)
{
    w->slow_percent = 0;
    world_elect(w, 2, keep, true);
    rounds(w, 1000);
}

static const struct queue_fsm *state(struct world *w)
{
    return queue_replica_state(world_replica(w, w->leader));
}

// All messages are there, none was ever taken, and no session is left but the publisher's.
static void expect_untouched(struct world *w)
{
    ck_assert_uint_eq(state(w)->ready_count, MESSAGES);
    ck_assert_uint_eq(state(w)->unacked_count, 0);
    ck_assert_uint_eq(state(w)->returns.count, 0);
    ck_assert_uint_eq(state(w)->busy->sessions_count, 1);
    queue_fsm_check(state(w));
}

static void ask(struct queue_session *s, int kind)
{
    if (kind == QUEUE_COMMAND_PURGE) {
        queue_session_purge(s, 1);
    } else if (kind == QUEUE_COMMAND_GET) {
        queue_session_get(s, 1, false);
    } else {
        queue_session_consume(s, &(struct queue_consume){.consumer = 1, .prefetch = 10, .tag = span_str("t")});
    }
}

static const int kinds[] = {QUEUE_COMMAND_CHECKOUT, QUEUE_COMMAND_GET, QUEUE_COMMAND_PURGE};

// The command reached a leader without a majority, and the next leader has never heard of it.
START_TEST(what_was_sent_in_vain_and_given_up_is_not_done_later)
{
    struct world *w = world_create((uint64_t)_i + 1, settings_plain());
    struct user publisher, asker;
    open_at(w, 4, &publisher);
    publish(w, &publisher, MESSAGES);
    open_at(w, _i % 2 == 0 ? 1 : 4, &asker);  // Beside the leader, and on another node.
    rounds(w, 100);
    lose_majority(w);
    ask(asker.s, kinds[_i / 2]);
    rounds(w, 50);
    ck_assert_uint_gt(w->last, w->commit);
    leader_gives_up(w);
    rounds(w, 5000);
    queue_session_close(asker.s, QUEUE_END_DISCONNECTED);
    rounds(w, 1000);
    majority_is_back(w, 0);
    ck_assert_uint_eq(asker.answers, 0);
    expect_untouched(w);
    world_destroy(w);
}
END_TEST

// The same, but the next leader has it in its log: then it takes place, and what it took is back.
START_TEST(what_a_log_holds_when_it_is_given_up_leaves_nothing_unacked)
{
    struct world *w = world_create((uint64_t)_i + 1, settings_plain());
    struct user publisher, asker;
    open_at(w, 4, &publisher);
    publish(w, &publisher, MESSAGES);
    open_at(w, 4, &asker);
    rounds(w, 100);
    lose_majority(w);
    ask(asker.s, kinds[_i]);
    rounds(w, 50);
    leader_gives_up(w);
    rounds(w, 100);
    queue_session_close(asker.s, QUEUE_END_DISCONNECTED);
    majority_is_back(w, w->last - w->commit);
    ck_assert_uint_eq(asker.answers, 0);
    ck_assert_uint_eq(state(w)->ready_count, kinds[_i] == QUEUE_COMMAND_PURGE ? 0 : MESSAGES);
    ck_assert_uint_eq(state(w)->unacked_count, 0);
    ck_assert_uint_eq(state(w)->busy->sessions_count, 1);
    world_destroy(w);
}
END_TEST

// Clients that try again and again: each try would count as a failed delivery, and the limit is 20.
START_TEST(consumers_given_up_many_times_use_up_neither_the_delivery_limit_nor_memory)
{
    struct world *w = world_create(1, settings_plain());
    struct user publisher, asker;
    open_at(w, 4, &publisher);
    publish(w, &publisher, MESSAGES);
    lose_majority(w);
    leader_gives_up(w);
    for (int i = 0; i < 30; i++) {
        open_at(w, 1 + (uint32_t)i % NODES, &asker);
        ask(asker.s, QUEUE_COMMAND_CHECKOUT);
        rounds(w, 300);
        queue_session_close(asker.s, QUEUE_END_DISCONNECTED);
    }
    rounds(w, 300);
    uint32_t sessions = 0;
    for (uint32_t n = 1; n <= NODES; n++) {
        sessions += map_count(&w->hosts[n].q->sessions);
    }
    ck_assert_uint_eq(sessions, 1);  // No log knows of the others: they are gone.
    majority_is_back(w, 0);
    expect_untouched(w);
    world_destroy(w);
}
END_TEST

// An open that comes behind one with a higher counter is refused, and the session would begin anew under another.
START_TEST(a_session_closed_before_its_open_was_refused_just_goes)
{
    struct world *w = world_create((uint64_t)_i + 1, settings_plain());
    const uint32_t node = _i % 2 == 0 ? 1 : 4;  // Beside the leader, and on another node.
    struct queue_service *q = w->hosts[node].q;
    struct user first, second;
    open_at(w, node, &first);
    rounds(w, 100);
    queue_session_close(first.s, QUEUE_END_DISCONNECTED);
    rounds(w, 100);
    ck_assert_uint_eq(map_count(&q->sessions), 0);
    q->next_counter--;
    open_at(w, node, &second);
    lose_majority(w);
    rounds(w, 10);
    ck_assert_uint_gt(second.s->attach, 0);
    queue_session_close(second.s, QUEUE_END_DISCONNECTED);
    w->slow_percent = 0;
    rounds(w, 1000);
    ck_assert_uint_eq(map_count(&q->sessions), 0);
    ck_assert_uint_eq(map_count(&q->links), 0);
    ck_assert_ptr_null(state(w)->busy);
    world_destroy(w);
}
END_TEST

START_TEST(sessions_closed_in_the_middle_of_anything_leave_nothing_behind)
{
    for (uint64_t seed = 1; seed <= 200; seed++) {
        struct queue_settings settings = settings_plain();
        settings.delivery_limit = -1;
        struct world *w = world_create(seed, settings);
        struct user publisher, askers[24];
        open_at(w, 4, &publisher);
        publish(w, &publisher, MESSAGES);
        w->wild_percent = 1 + (uint32_t)(seed % 8);
        for (uint32_t i = 0; i < 24; i++) {
            open_at(w, 1 + i % NODES, &askers[i]);
            rounds(w, (int)rng_below(&w->rng, 10));
            ask(askers[i].s, kinds[rng_below(&w->rng, 2)]);
            rounds(w, (int)rng_below(&w->rng, 10));
            queue_session_close(askers[i].s, QUEUE_END_DISCONNECTED);
            world_old_leaders_learn(w);
        }
        w->wild_percent = 0;
        for (uint32_t a = 1; a <= NODES; a++) {
            for (uint32_t b = 1; b <= NODES; b++) {
                world_reset_wire(w, a, b);
            }
        }
        rounds(w, 3000);
        ck_assert_uint_eq(state(w)->ready_count, MESSAGES);
        ck_assert_uint_eq(state(w)->unacked_count, 0);
        ck_assert_uint_eq(state(w)->busy->sessions_count, 1);
        queue_fsm_check(state(w));
        world_destroy(w);
    }
}
END_TEST

START_TEST(a_session_knows_an_election_from_a_majority_that_is_missing)
{
    struct world *w = world_create(1, settings_plain());
    struct user u;
    open_at(w, 4, &u);
    ck_assert(queue_session_is_led(u.s));
    rounds(w, 10000);
    ck_assert(queue_session_is_led(u.s));
    lose_majority(w);
    leader_gives_up(w);
    ask(u.s, QUEUE_COMMAND_GET);
    rounds(w, 2000);
    ck_assert(queue_session_is_led(u.s));
    rounds(w, 2000);
    ck_assert(!queue_session_is_led(u.s));
    majority_is_back(w, 0);
    ck_assert(queue_session_is_led(u.s));
    ck_assert_uint_eq(u.answers, 1);
    world_destroy(w);
}
END_TEST

int main(void)
{
    TCase *c = tcase_create("no majority");
    tcase_set_timeout(c, 60);
    tcase_add_loop_test(c, what_was_sent_in_vain_and_given_up_is_not_done_later, 0, 6);
    tcase_add_loop_test(c, what_a_log_holds_when_it_is_given_up_leaves_nothing_unacked, 0, 3);
    tcase_add_test(c, consumers_given_up_many_times_use_up_neither_the_delivery_limit_nor_memory);
    tcase_add_loop_test(c, a_session_closed_before_its_open_was_refused_just_goes, 0, 2);
    tcase_add_test(c, sessions_closed_in_the_middle_of_anything_leave_nothing_behind);
    tcase_add_test(c, a_session_knows_an_election_from_a_majority_that_is_missing);
    return suite_run("queue_no_majority", c);
}
