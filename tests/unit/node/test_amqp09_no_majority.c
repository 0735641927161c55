// SPDX-License-Identifier: Apache-2.0
// links: node/protocol/amqp09 node/session node/message proto/amqp09 node/base
// Operations on a queue that does not answer (decision 18): refused in time if it has no majority, else waited for.
#include "tests/unit/node/amqp09_channel_fixture.h"
#include "tests/unit/suite.h"

// So long nothing comes from any queue; the worker wakes when it said it would.
static void pass_ms(uint64_t ms)
{
    const uint64_t until = stub.now_ns + ms * 1000000u;
    while (stub.now_ns < until && !t->is_closed) {
        stub_turn_begin(t->service);
        const uint64_t next = stub_turn_end(t->service);
        stub.now_ns = next > stub.now_ns && next < until ? next : next <= stub.now_ns ? stub.now_ns : until;
    }
    turn(t);
}

enum { CONSUME, GET, PURGE, KINDS };

static uint32_t ask(int kind)
{
    switch (kind) {
    case CONSUME:
        SEND(t, 1, basic_consume, .queue = span_str("q"), .consumer_tag = span_str("ct"));
        return AMQP_BASIC_CONSUME_ID;
    case GET:
        SEND(t, 1, basic_get, .queue = span_str("q"));
        return AMQP_BASIC_GET_ID;
    default:
        SEND(t, 1, queue_purge, .queue = span_str("q"));
        return AMQP_QUEUE_PURGE_ID;
    }
}

START_TEST(what_a_queue_without_a_majority_does_not_answer_is_refused_within_10_s)
{
    begin(0);
    const uint32_t method = ask(_i);
    stub_session("q")->is_leaderless = true;
    pass_ms(9000);
    expect_nothing(t);
    stub.log.len = 0;
    pass_ms(1000);
    struct amqp_method m = EXPECT(t, 0, CONNECTION_CLOSE);
    ck_assert_uint_eq(m.connection_close.reply_code, 541);
    EXPECT_TEXT(m.connection_close.reply_text,
                "INTERNAL_ERROR - queue 'q' in vhost '/' has no majority of its replicas: start the missing nodes and try again");
    ck_assert_uint_eq(AMQP_METHOD_ID(m.connection_close.class_id, m.connection_close.method_id), method);
    expect_log("close q\n");  // The session: it gives back whatever comes late.
    end();
}
END_TEST

START_TEST(a_majority_that_is_back_in_time_answers_as_if_nothing_had_been)
{
    begin(0);
    ask(_i);
    struct queue_session *s = stub_session("q");
    s->is_leaderless = true;
    pass_ms(9000);
    s->is_leaderless = false;
    pass_ms(60000);  // Behind a large message that may take long.
    expect_nothing(t);
    if (_i == CONSUME) {
        s->cb->consume_done(s->ctx, s, 1, RC_OK);
        EXPECT(t, 1, BASIC_CONSUME_OK);
    } else if (_i == GET) {
        s->cb->get_done(s->ctx, s, 1, RC_OK, NULL, 0);
        EXPECT(t, 1, BASIC_GET_EMPTY);
    } else {
        s->cb->purge_done(s->ctx, s, 1, 3);
        EXPECT(t, 1, QUEUE_PURGE_OK);
    }
    pass_ms(20000);
    expect_nothing(t);
    end();
}
END_TEST

START_TEST(all_connections_that_wait_for_the_queue_are_refused)
{
    begin(0);
    for (uint16_t channel = 2; channel < 6; channel++) {
        client_channel(t, channel);
        SEND(t, channel, basic_get, .queue = span_str("q"));
        stub_session("q")->is_leaderless = true;
    }
    struct test_client other = {0}, *const o = &other;
    static const struct connection_io io = {.want_flush = io_flush, .set_reading = io_reading, .close = io_close};
    *o = (struct test_client){.service = t->service, .is_reading = true, .frame_max = 131072};
    o->connection = amqp09_client_create(t->service, &io, o, &t->connection->session.peer);
    client_open(o, "u");
    client_channel(o, 1);
    SEND(o, 1, basic_get, .queue = span_str("q"));
    stub_session("q")->is_leaderless = true;
    pass_ms(10000);
    EXPECT(t, 0, CONNECTION_CLOSE);
    EXPECT(o, 0, CONNECTION_CLOSE);
    connection_detach(&o->connection->conn);
    buf_deinit(&o->in);
    buf_deinit(&o->frame);
    end();
}
END_TEST

START_TEST(cancel_is_answered_soon_and_what_still_comes_goes_back)
{
    begin(_i);
    consume(false);
    struct queue_session *s = stub_session("q");
    s->is_leaderless = true;
    stub_deliver("q", 1, 1, "m");
    const uint64_t tag = expect_deliver("m", false);
    SEND(t, 1, basic_cancel, .consumer_tag = span_str("ct"));
    SEND(t, 1, basic_qos, .prefetch_count = 7);  // Waits behind it.
    expect_nothing(t);
    pass_ms(2000);
    struct amqp_method m = EXPECT(t, 1, BASIC_CANCEL_OK);
    EXPECT_TEXT(m.basic_cancel_ok.consumer_tag, "ct");
    EXPECT(t, 1, BASIC_QOS_OK);
    stub.log.len = 0;
    stub_deliver("q", 1, 2, "late");
    expect_log("unseen q c=1 2-2\n");
    s->cb->cancel_done(s->ctx, s, 1);
    expect_nothing(t);
    SEND(t, 1, basic_ack, .delivery_tag = tag);
    expect_log("ack q c=1 1-1\n");
    // The tag is free, and the consumer another one.
    SEND(t, 1, basic_consume, .queue = span_str("q"), .consumer_tag = span_str("ct"));
    expect_log("consume q id=2 prefetch=7 priority=0 tag=ct\n");
    end();
}
END_TEST

enum { COMMIT, CLOSE, CANCEL, PROMISES };

// Acknowledges a delivery that its queue does not apply yet, and asks for an answer that promises it has.
static void acknowledge_and_ask(int promise)
{
    begin(0);
    if (promise == COMMIT) {
        SEND(t, 1, tx_select);
        EXPECT(t, 1, TX_SELECT_OK);
    }
    consume(false);
    stub_deliver("q", 1, 1, "m");
    const uint64_t tag = expect_deliver("m", false);
    SEND(t, 1, basic_ack, .delivery_tag = tag);
    stub.service.is_slow = true;
    stub_session("q")->is_settling = stub_session("q")->is_leaderless = true;
    if (promise == COMMIT) {
        SEND(t, 1, tx_commit);
    } else if (promise == CLOSE) {
        SEND(t, 1, channel_close);
    } else {
        SEND(t, 1, basic_cancel, .consumer_tag = span_str("ct"));
    }
    pass_ms(9000);
    expect_nothing(t);
}

START_TEST(an_answer_waits_for_the_acknowledgements_before_it)
{
    acknowledge_and_ask(_i);
    if (_i == CANCEL) {
        struct queue_session *s = stub_session("q");
        s->cb->cancel_done(s->ctx, s, 1);
    }
    stub_catch_up();
    turn(t);
    if (_i == COMMIT) {
        EXPECT(t, 1, TX_COMMIT_OK);
    } else if (_i == CLOSE) {
        EXPECT(t, 1, CHANNEL_CLOSE_OK);
    } else {
        EXPECT(t, 1, BASIC_CANCEL_OK);
    }
    end();
}
END_TEST

START_TEST(acknowledgements_without_a_majority_are_refused_within_10_s)
{
    acknowledge_and_ask(_i);
    pass_ms(1000);
    struct amqp_method m = EXPECT(t, 0, CONNECTION_CLOSE);
    ck_assert_uint_eq(m.connection_close.reply_code, 541);
    end();
}
END_TEST

int main(void)
{
    TCase *c = tcase_create("no majority");
    tcase_add_checked_fixture(c, setup, NULL);
    tcase_add_loop_test(c, what_a_queue_without_a_majority_does_not_answer_is_refused_within_10_s, 0, KINDS);
    tcase_add_loop_test(c, a_majority_that_is_back_in_time_answers_as_if_nothing_had_been, 0, KINDS);
    tcase_add_test(c, all_connections_that_wait_for_the_queue_are_refused);
    tcase_add_loop_test(c, cancel_is_answered_soon_and_what_still_comes_goes_back, 0, 2);
    tcase_add_loop_test(c, an_answer_waits_for_the_acknowledgements_before_it, 0, PROMISES);
    tcase_add_loop_test(c, acknowledgements_without_a_majority_are_refused_within_10_s, 0, PROMISES);
    return suite_run("amqp09_no_majority", c);
}
