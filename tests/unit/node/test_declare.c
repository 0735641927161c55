// SPDX-License-Identifier: Apache-2.0
// Declarations and bindings: the store answers, the test says what came in between.
// links: node/broker proto/amqp09 gen node/base
#include "tests/unit/node/broker_world.h"
#include "tests/unit/suite.h"

static struct broker *b;
static const struct meta_subscriber *sub;
static uint64_t index_now;
static struct broker_result answered;
static uint32_t answers;

static void tell(struct meta_path p, struct span payload, bool is_deleted)
{
    struct meta_change c = {.index = ++index_now, .path = &p, .is_deleted = is_deleted, .payload = payload, .version = 1};
    sub->change(sub->ctx, &c);
}

static void setup(void)
{
    const struct broker_config c = {.node_id = 1,
                                    .worker_of = world_worker_of,
                                    .post = world_post,
                                    .default_queue_type = "quorum",
                                    .quorum_initial_size = 3};
    world = (struct world){0};
    answers = 0;
    b = broker_create(&c);
    sub = broker_subscriber(b);
    Warren__NodeRecord r = WARREN__NODE_RECORD__INIT;
    r.node_id = 1;
    struct buf payload = {0};
    buf_u64(&payload, 0);
    warren__node_record__pack(&r, buf_extend(&payload, warren__node_record__get_packed_size(&r)));
    tell(path_node(span_str("a@x")), buf_span(&payload), false);
    buf_deinit(&payload);
    tell(path_vhost(span_str("/")), span_str(""), false);
    sub->loaded(sub->ctx, index_now);
}

static void teardown(void)
{
    broker_destroy(b);
    buf_deinit(&world.payload);
}

static void on_done(void *ctx, const struct broker_result *r)
{
    (void)ctx;
    answers++;
    answered = *r;
}

static void store_answers(enum rc rc)
{
    ck_assert(world.has_write);
    world.has_write = false;
    const struct meta_result r = {.rc = rc, .index = index_now};
    world.write_done(world.write_ctx, &r);
    for (uint32_t i = 0; i < world.posts_count; i++) {
        world.posts[i].fn(world.posts[i].arg);
    }
    world.posts_count = 0;
}

static void declare(bool is_queue)
{
    struct broker_vhost *v = broker_vhost_find(b, span_str("/"));
    if (is_queue) {
        const struct broker_queue_declare d = {.name = span_str("x"), .is_durable = true};
        broker_queue_declare(b, v, BROKER_ITSELF, &d, on_done, NULL);
    } else {
        const struct broker_exchange_declare d = {.name = span_str("x"), .type = span_str("direct"), .is_durable = true};
        broker_exchange_declare(b, v, BROKER_ITSELF, &d, on_done, NULL);
    }
}

// Somebody else's was there when the command was executed, and deleted before the answer came.
START_TEST(a_declaration_that_meets_what_others_make_and_delete_goes_on)
{
    declare(_i);
    for (int i = 0; i < 5; i++) {
        store_answers(RC_EXISTS);
        ck_assert_uint_eq(answers, 0);
    }
    store_answers(RC_OK);
    ck_assert_uint_eq(answers, 1);
    ck_assert_int_eq(answered.rc, RC_OK);
}
END_TEST

START_TEST(a_record_that_this_node_cannot_read_ends_it)
{
    declare(_i);
    for (int i = 0; i < 100 && answers == 0; i++) {
        store_answers(RC_EXISTS);
    }
    ck_assert_uint_eq(answers, 1);
    ck_assert_int_eq(answered.code, 541);
}
END_TEST

static void tell_exchange(const char *name, bool is_deleted)
{
    Warren__ExchangeRecord r = WARREN__EXCHANGE_RECORD__INIT;
    r.type = "direct";
    r.durable = true;
    uint8_t payload[32];
    const size_t size = warren__exchange_record__pack(&r, payload);
    tell(path_exchange(span_str("/"), span_str(name)), span_of(payload, size), is_deleted);
}

static void tell_queue(bool is_deleted)
{
    uint32_t node = 1;
    Warren__QueueRecord r = WARREN__QUEUE_RECORD__INIT;
    r.type = "quorum";
    r.durable = true;
    r.member_nodes = &node;
    r.n_member_nodes = 1;
    uint8_t payload[64] = {100};
    const size_t size = 8 + warren__queue_record__pack(&r, payload + 8);
    tell(path_queue(span_str("/"), span_str("x")), span_of(payload, size), is_deleted);
}

static void tell_declared(bool is_queue, bool is_deleted)
{
    if (is_queue) {
        tell_queue(is_deleted);
    } else {
        tell_exchange("x", is_deleted);
    }
}

// Deleted through another node a moment ago: this one has yet to hear of it.
START_TEST(what_exists_here_is_declared_only_if_nobody_has_deleted_it)
{
    const bool is_queue = _i & 1, is_gone = _i & 2;
    tell_declared(is_queue, false);
    declare(is_queue);
    ck_assert(world.has_write);  // The fence.
    if (is_gone) {
        tell_declared(is_queue, true);
    }
    store_answers(RC_OK);
    ck_assert_uint_eq(answers, !is_gone);
    if (is_gone) {
        store_answers(RC_OK);
    }
    ck_assert_uint_eq(answers, 1);
    ck_assert_int_eq(answered.rc, RC_OK);
}
END_TEST

START_TEST(what_somebody_made_first_is_compared_with_at_once)
{
    declare(_i);
    tell_declared(_i, false);
    store_answers(RC_EXISTS);  // The command was as good as a fence.
    ck_assert_uint_eq(answers, 1);
    ck_assert_int_eq(answered.rc, RC_OK);
}
END_TEST

// A projection that has not got there yet, or does not get there any more, has neither exchange nor queue.
START_TEST(what_is_not_known_here_is_unbound_only_when_the_store_says_so)
{
    const struct broker_bind d = {
        .source = span_str("x"), .destination = span_str("q"), .key = span_str("k"), .to_queue = true, .is_unbind = true};
    broker_bind(b, broker_vhost_find(b, span_str("/")), BROKER_ITSELF, &d, on_done, NULL);
    store_answers(_i ? RC_OK : RC_NO_QUORUM);
    ck_assert_uint_eq(answers, 1);
    ck_assert_int_eq(answered.rc, _i ? RC_OK : RC_NO_QUORUM);
}
END_TEST

static void tell_binding(bool is_deleted)
{
    char leaf[LEAF_BYTES + 1];
    binding_leaf(span_str("k"), span_str(""), leaf);
    Warren__BindingRecord r = WARREN__BINDING_RECORD__INIT;
    r.key.data = (uint8_t *)(uintptr_t)"k";
    r.key.len = 1;
    uint8_t payload[16];
    const size_t size = warren__binding_record__pack(&r, payload);
    tell(path_binding(span_str("/"), span_str("x"), false, span_str("y"), span_str(leaf)), span_of(payload, size), is_deleted);
}

// Unbound through another node a moment ago: this one has yet to hear of it.
START_TEST(what_is_bound_here_is_bound_only_if_nobody_has_unbound_it)
{
    tell_exchange("x", false);
    tell_exchange("y", false);
    tell_binding(false);
    const struct broker_bind d = {.source = span_str("x"), .destination = span_str("y"), .key = span_str("k")};
    broker_bind(b, broker_vhost_find(b, span_str("/")), BROKER_ITSELF, &d, on_done, NULL);
    ck_assert(world.has_write);  // The fence.
    if (_i) {
        tell_binding(true);
    }
    store_answers(RC_OK);
    ck_assert_uint_eq(answers, !_i);
    if (_i) {
        store_answers(RC_OK);
    }
    ck_assert_uint_eq(answers, 1);
    ck_assert_int_eq(answered.rc, RC_OK);
}
END_TEST

// In the command that takes the last binding away, whoever sends it and whatever becomes of its node.
START_TEST(an_auto_delete_exchange_goes_with_its_last_binding)
{
    const struct broker_exchange_declare d = {
        .name = span_str("x"), .type = span_str("direct"), .is_durable = true, .is_auto_delete = _i};
    broker_exchange_declare(b, broker_vhost_find(b, span_str("/")), BROKER_ITSELF, &d, on_done, NULL);
    ck_assert_str_eq(world.kept, _i ? "x has children" : "");
    store_answers(RC_OK);
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("declare");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_loop_test(t, a_declaration_that_meets_what_others_make_and_delete_goes_on, 0, 2);
    tcase_add_loop_test(t, a_record_that_this_node_cannot_read_ends_it, 0, 2);
    tcase_add_loop_test(t, an_auto_delete_exchange_goes_with_its_last_binding, 0, 2);
    tcase_add_loop_test(t, what_is_not_known_here_is_unbound_only_when_the_store_says_so, 0, 2);
    tcase_add_loop_test(t, what_is_bound_here_is_bound_only_if_nobody_has_unbound_it, 0, 2);
    tcase_add_loop_test(t, what_exists_here_is_declared_only_if_nobody_has_deleted_it, 0, 4);
    tcase_add_loop_test(t, what_somebody_made_first_is_compared_with_at_once, 0, 2);
    return suite_run("declare", t);
}
