// SPDX-License-Identifier: Apache-2.0
// What a node answers while it is cut off stays true, although the majority changes the definitions
// meanwhile.
// links: world
#include "tests/unit/node/publisher_fixture.h"

enum { CUT = 2, CUT_MS = 20000, ANSWERING_DIALECTS = DIALECT_STREAM };
#define BIND_OK span_of("\x00\x32\x00\x15", 4)
#define QUEUE_DECLARE_OK span_of("\x00\x32\x00\x0b", 4)
#define EXCHANGE_DECLARE_OK span_of("\x00\x28\x00\x0b", 4)
#define CONNECTION_CLOSE span_of("\x00\x0a\x00\x32", 4)
#define NACK span_of("\x00\x3c\x00\x78", 4)
#define COMMIT_OK span_of("\x00\x5a\x00\x15", 4)

static struct peer *admin, *local;  // On the side of the majority, and at the node that is cut off.
static uint64_t healed_at;

static void set_up(void)
{
    fixture_begin(3, "queue_leader_locator = client-local");
    admin = peer_open(DIALECT_AMQP09, 0);
    local = peer_open_at(CUT, DIALECT_AMQP09, 0);
    amqp09_declare(local, "own", "classic", 0);
    amqp09_declare(admin, "shared", "quorum", 0);
}

static void cut(void)
{
    ck_assert(world_inject(fixture.world, WORLD_CUT_OFF, CUT, 0, CUT_MS * SIM_MS));
    healed_at = now_ms() + CUT_MS;
    wait_ms(5000);
}

static void heal(void)
{
    wait_ms(healed_at + 10000 - now_ms());
}

// Sends what the client has put out, and forgets what it had received.
static void request(struct peer *p)
{
    p->received.len = 0;
    peer_flush(p);
    wait_ms(1200);
}

static void bind_with(struct peer *p, const char *queue, const char *key)
{
    amqp_send_queue_bind(&p->out, 1,
                         &(struct amqp_queue_bind){.queue = span_str(queue),
                                                   .exchange = span_str("amq.topic"),
                                                   .routing_key = span_str(key)});
    request(p);
    ck_assert(peer_has_received(p, BIND_OK));
}

static void put_unbind(struct peer *p, const char *queue)
{
    amqp_send_queue_unbind(&p->out, 1,
                           &(struct amqp_queue_unbind){.queue = span_str(queue),
                                                       .exchange = span_str("amq.topic"),
                                                       .routing_key = span_str(queue)});
}

static void unbind(struct peer *p, const char *queue)
{
    put_unbind(p, queue);
    request(p);
}

static void delete_queue(const char *queue)
{
    amqp_send_queue_delete(&admin->out, 1, &(struct amqp_queue_delete){.queue = span_str(queue)});
    request(admin);
}

static void expect_route_to(const char *queue, int messages)
{
    amqp09_publish(admin, queue, 10);
    wait_ms(1000);
    ck_assert_int_eq(messages_in(queue), messages);
}

static bool is_closed(const struct peer *p, int dialect)
{
    return p->has_ended || (dialect == DIALECT_AMQP09 && peer_has_received(p, CONNECTION_CLOSE));
}

// ---- declarations ----

START_TEST(a_binding_that_the_majority_has_removed_is_made_again)
{
    const char *queue = _i % 2 ? "own" : "shared";
    cut();
    unbind(admin, queue);
    bind_with(local, queue, queue);
    if (_i / 2) {
        peer_close(local);
    }
    heal();
    ck_assert(!is_closed(local, DIALECT_AMQP09));
    expect_route_to(queue, 1);
}
END_TEST

// The cut holds back an unbind until the application has repeated it on another node, and has bound again. In
// the second variant, the binding was gone already.
START_TEST(an_unanswered_unbind_does_not_remove_a_later_binding)
{
    ck_assert_uint_ne(world_metadata_leader(fixture.world), CUT);
    if (_i == 1) {
        unbind(admin, "shared");
    }
    const struct world_link slow = {.bits_per_s = 1000000000, .delay_ns = 20 * SIM_MS, .queue_ns = SIM_MS};
    world_set_link(fixture.world, CUT, 0, slow);
    put_unbind(local, "shared");
    world_socket_send(local->socket, buf_span(&local->out));
    wait_ms(10);
    ck_assert(world_inject(fixture.world, WORLD_CUT_OFF, CUT, 0, 7000 * SIM_MS));
    peer_close(local);
    wait_ms(2000);
    unbind(admin, "shared");
    wait_ms(1500);
    bind_with(admin, "shared", "shared");
    wait_ms(12000);
    expect_route_to("shared", 1);
}
END_TEST

// The node has missed that the binding was made again, so it must not answer that it is gone.
START_TEST(an_unbind_from_outdated_definitions_is_refused)
{
    cut();
    unbind(admin, "shared");
    bind_with(admin, "shared", "shared");
    wait_ms(healed_at - 2000 - now_ms());
    unbind(local, "shared");
    heal();
    ck_assert(peer_has_received(local, span_str("made again")));
    expect_route_to("shared", 1);
}
END_TEST

START_TEST(a_queue_that_the_majority_has_deleted_is_made_again)
{
    cut();
    delete_queue("own");
    local->received.len = 0;
    amqp09_declare(local, "own", "classic", 0);
    wait_ms(1200);
    ck_assert(peer_has_received(local, QUEUE_DECLARE_OK));
    heal();
    ck_assert(peer_has_received(local, span_str("queue 'own' has been declared again")));
    expect_route_to("own", 1);
}
END_TEST

START_TEST(an_exchange_that_the_majority_has_deleted_is_made_again)
{
    struct amqp_exchange_declare exchange = {.exchange = span_str("x"), .type = span_str("fanout")};
    amqp_send_exchange_declare(&admin->out, 1, &exchange);
    request(admin);
    cut();
    amqp_send_exchange_delete(&admin->out, 1, &(struct amqp_exchange_delete){.exchange = span_str("x")});
    request(admin);
    amqp_send_exchange_declare(&local->out, 1, &exchange);
    request(local);
    ck_assert(peer_has_received(local, EXCHANGE_DECLARE_OK));
    heal();
    exchange.passive = true;
    amqp_send_exchange_declare(&admin->out, 1, &exchange);
    request(admin);
    ck_assert(peer_has_received(admin, EXCHANGE_DECLARE_OK));
}
END_TEST

START_TEST(a_stomp_queue_that_the_majority_has_deleted_is_made_again)
{
    struct peer *p = peer_open_at(CUT, DIALECT_STOMP, 0);
    amqp_send_queue_declare(&local->out, 1,
                            &(struct amqp_queue_declare){.queue = span_str("s"), .durable = true});
    request(local);
    cut();
    delete_queue("s");
    buf_printf(&p->out, "SUBSCRIBE\nid:1\ndestination:/queue/s\nreceipt:r\n\n%c", 0);
    request(p);
    ck_assert(peer_has_received(p, span_str("RECEIPT")));
    heal();
    ck_assert(p->has_ended);
    ck_assert_int_eq(messages_in("s"), 0);
}
END_TEST

enum { QUEUE_IS_GONE, PERMISSION_IS_GONE, DECLARATION_WAS_PASSIVE, OBSTACLES };

START_TEST(an_answer_that_cannot_be_made_true_closes_its_connection_and_no_other)
{
    struct peer *bystander = peer_open_at(CUT, DIALECT_AMQP09, 0);
    cut();
    if (_i == PERMISSION_IS_GONE) {
        unbind(admin, "own");
        run(world_request("set_permissions", "guest", ".*", "shared", ".*", NULL));
    } else {
        delete_queue("own");
    }
    if (_i == DECLARATION_WAS_PASSIVE) {
        amqp_send_queue_declare(&local->out, 1,
                                &(struct amqp_queue_declare){.queue = span_str("own"), .passive = true});
        request(local);
        ck_assert(peer_has_received(local, QUEUE_DECLARE_OK));
    } else {
        bind_with(local, "own", "own");
    }
    bind_with(bystander, "shared", "shared");
    heal();
    ck_assert(peer_has_received(local, span_str("while this node had no majority")));
    ck_assert(!is_closed(bystander, DIALECT_AMQP09));
    ck_assert_int_eq(messages_in("own"), _i == PERMISSION_IS_GONE ? 0 : -1);
}
END_TEST

START_TEST(an_unbind_that_waits_for_the_majority_is_not_undone)
{
    cut();
    bind_with(local, "own", "own");
    wait_ms(healed_at - 2000 - now_ms());
    unbind(local, "own");
    heal();
    ck_assert(!is_closed(local, DIALECT_AMQP09));
    expect_route_to("own", 0);
}
END_TEST

START_TEST(a_second_cut_does_not_lose_a_declaration)
{
    cut();
    unbind(admin, "own");
    bind_with(local, "own", "own");
    wait_ms(healed_at - now_ms());
    while (!world_holds_lease(fixture.world, CUT) && now_ms() < healed_at + 40 * (uint64_t)_i) {
        wait_ms(1);
    }
    cut();
    heal();
    expect_route_to("own", 1);
}
END_TEST

// ---- publishes ----

static struct peer *open_publisher(int dialect, const char *key, bool wants_confirms)
{
    struct peer *p = peer_open_at(CUT, dialect, 0);
    p->wants_confirms = wants_confirms;
    peer_begin_publishing(p, dialect, key);
    p->received.len = 0;
    return p;
}

START_TEST(a_message_for_a_queue_of_the_majority_is_not_confirmed)
{
    struct peer *p = open_publisher(_i, "new", true);
    cut();
    amqp09_declare(admin, "new", "classic", 0);
    peer_publish(p, _i, "new", 1, 10);
    wait_ms(2000);
    ck_assert(!peer_has_confirm(p, _i));
    if (_i == DIALECT_AMQP09) {
        ck_assert(peer_has_received(p, NACK));
    } else if (_i == DIALECT_AMQP10) {
        ck_assert(peer_has_received(p, span_of("\x00\x53\x26", 3)));  // Released.
    } else {
        ck_assert(p->has_ended);
    }
}
END_TEST

START_TEST(a_transaction_with_such_a_message_fails)
{
    amqp_send_tx_select(&local->out, 1, &(struct amqp_tx_select){});
    request(local);
    cut();
    peer_put_message(local, DIALECT_AMQP09, _i ? "new" : "own", 10);
    amqp_send_tx_commit(&local->out, 1, &(struct amqp_tx_commit){});
    request(local);
    ck_assert_int_eq(peer_has_received(local, COMMIT_OK), !_i);
    ck_assert_int_eq(peer_has_received(local, span_str("PRECONDITION_FAILED")), _i);
}
END_TEST

START_TEST(an_unroutable_message_is_confirmed_again_after_the_healing)
{
    struct peer *p = open_publisher(DIALECT_AMQP09, "nowhere", true);
    cut();
    bind_with(local, "own", "own");
    heal();
    peer_publish(p, DIALECT_AMQP09, "nowhere", 1, 10);
    wait_ms(100);
    ck_assert(peer_has_confirm(p, DIALECT_AMQP09));
}
END_TEST

START_TEST(a_client_without_confirms_may_send_unroutable_messages)
{
    struct peer *p = open_publisher(_i, "nowhere", false);
    cut();
    peer_publish(p, _i, "nowhere", 1, 10);
    heal();
    ck_assert(!is_closed(p, _i));
}
END_TEST

START_TEST(own_queues_stay_usable_and_only_a_missed_queue_closes_their_publisher)
{
    const int dialect = _i % ANSWERING_DIALECTS;
    const bool is_missed = _i / ANSWERING_DIALECTS;
    struct peer *p = open_publisher(dialect, "own", true);
    cut();
    bind_with(admin, "shared", is_missed ? "own" : "another");
    peer_publish(p, dialect, "own", 3, 10);
    wait_ms(2000);
    ck_assert(peer_has_confirm(p, dialect));
    ck_assert(!is_closed(p, dialect));
    heal();
    ck_assert_int_eq(is_closed(p, dialect), is_missed);
    ck_assert_int_eq(messages_in("own"), 3);
}
END_TEST

START_TEST(more_answers_than_the_node_can_keep_close_their_connection)
{
    bind_with(local, "own", "many.*");
    struct peer *p = open_publisher(DIALECT_AMQP09, "own", true);
    cut();
    peer_publish(p, DIALECT_AMQP09, "own", 1, 10);
    wait_ms(2000);
    const size_t before = world_heap_bytes(fixture.world, CUT);
    for (int i = 0; i < 20000; i++) {
        char key[16];
        snprintf(key, sizeof(key), "many.%d", i);
        peer_publish(p, DIALECT_AMQP09, key, 1, 1);
    }
    wait_ms(5000);
    ck_assert_uint_lt(world_heap_bytes(fixture.world, CUT), before + (8 << 20));
    ck_assert(!is_closed(p, DIALECT_AMQP09));
    heal();
    ck_assert(peer_has_received(p, span_str("more answers than it can check")));
    ck_assert(!is_closed(local, DIALECT_AMQP09));
    ck_assert_int_eq(messages_in("own"), 20001);
    delete_queue("own");
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("answers of a node that is cut off");
    tcase_add_checked_fixture(tests, set_up, fixture_end);
    tcase_set_timeout(tests, 60);
    tcase_add_loop_test(tests, a_binding_that_the_majority_has_removed_is_made_again, 0, 4);
    tcase_add_loop_test(tests, an_unanswered_unbind_does_not_remove_a_later_binding, 0, 2);
    tcase_add_test(tests, an_unbind_from_outdated_definitions_is_refused);
    tcase_add_test(tests, a_queue_that_the_majority_has_deleted_is_made_again);
    tcase_add_test(tests, an_exchange_that_the_majority_has_deleted_is_made_again);
    tcase_add_test(tests, a_stomp_queue_that_the_majority_has_deleted_is_made_again);
    tcase_add_loop_test(tests, an_answer_that_cannot_be_made_true_closes_its_connection_and_no_other, 0,
                        OBSTACLES);
    tcase_add_test(tests, an_unbind_that_waits_for_the_majority_is_not_undone);
    tcase_add_loop_test(tests, a_second_cut_does_not_lose_a_declaration, 0, 8);
    tcase_add_loop_test(tests, a_message_for_a_queue_of_the_majority_is_not_confirmed, 0, ANSWERING_DIALECTS);
    tcase_add_loop_test(tests, a_transaction_with_such_a_message_fails, 0, 2);
    tcase_add_test(tests, an_unroutable_message_is_confirmed_again_after_the_healing);
    tcase_add_loop_test(tests, a_client_without_confirms_may_send_unroutable_messages, 0, ANSWERING_DIALECTS);
    tcase_add_loop_test(tests, own_queues_stay_usable_and_only_a_missed_queue_closes_their_publisher, 0,
                        2 * ANSWERING_DIALECTS);
    tcase_add_test(tests, more_answers_than_the_node_can_keep_close_their_connection);
    return suite_run("cut_off_answers", tests);
}
