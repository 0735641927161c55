// SPDX-License-Identifier: Apache-2.0
// links: world
// A node that is being decommissioned gets no replica, because it may be stopped at any moment
// (docs/reference/clustering.md, "Decommissioning").
#include "tests/unit/node/standby/sites_fixture.h"
#include "tests/unit/parts.h"

#define CLASSIC "x-queue-type=classic"
#define QUORUM_OF_ONE "x-queue-type=quorum x-quorum-initial-group-size=1"
#define STREAM_OF_ONE "x-queue-type=stream x-initial-cluster-size=1"
enum { LEAVING = 4 };

static const char *name(uint32_t node)
{
    return world_node_name(fixture.world, node);
}

static void declare(uint32_t node, const char *queue, const char *arguments, uint32_t megabytes)
{
    struct plain_client *c = client_at(node);
    plain_declare(c, queue, arguments);
    publish(c, queue, (struct plain_message){.bytes = 100000}, 10 * megabytes);
    AWAIT(figure(node, queue, "messages") >= 0);
}

static void narrow_link(uint32_t node, uint32_t other)
{
    world_set_link(fixture.world, node, other,
                   (struct world_link){.bits_per_s = 4000000, .queue_ns = 20 * SIM_MS});
}

// The queue "large" takes so long to move that the node outlasts the test.
static void begin(void)
{
    fixture_begin(4, NULL);
    declare(LEAVING, "large", CLASSIC, 15);
    narrow_link(LEAVING, 0);
}

static void start(uint32_t node, json_t *request, json_t **result)
{
    world_command(fixture.world, node, request, result ? keep_answer : NULL, result);
}

static void start_decommission(uint32_t node)
{
    start(1, world_request("decommission", name(node), NULL), NULL);
}

static void expect_refusal(json_t **result)
{
    AWAIT(*result != NULL);
    json_decref(answer);
    answer = *result;
    ck_assert_msg(strstr(last_answer(), "is being decommissioned"), "%s", last_answer());
}

static void expect_no_replica(const char *queue)
{
    RUN(1, "list_queues", "name", "members");
    ck_assert_ptr_nonnull(value_for(queue));
    char *members = json_dumps(value_for(queue), JSON_ENCODE_ANY);
    ck_assert_msg(!strstr(members, name(LEAVING)), "%s", last_answer());
    free(members);
}

static void end(void)
{
    RUN(1, "decommission", name(LEAVING), "--cancel");
    world_set_link(fixture.world, 0, 0, (struct world_link){0});
    while (clients_count > 0) {
        plain_close(&clients[--clients_count]);
    }
    fixture_end();
}

START_TEST(commands_add_no_replica)
{
    begin();
    declare(1, "quorum", QUORUM_OF_ONE, 0);
    declare(1, "stream", STREAM_OF_ONE, 0);
    start_decommission(LEAVING);
    wait_ms(500);
    json_t *requests[] = {world_request("add_member", "quorum", name(LEAVING), NULL),
                          world_request("add_replica", "stream", name(LEAVING), NULL),
                          world_request("grow", name(LEAVING), "all", NULL),
                          world_request("grow", name(LEAVING), "all", "--dry-run", NULL)};
    for (size_t i = 0; i < sizeof(requests) / sizeof(requests[0]); i++) {
        json_t *result = NULL;
        start(2, requests[i], &result);
        expect_refusal(&result);
    }
    expect_no_replica("quorum");
    expect_no_replica("stream");
    end();
}
END_TEST

START_TEST(a_move_that_has_waited_for_another_is_refused)
{
    begin();
    declare(1, "moved", CLASSIC, 1);
    narrow_link(1, 2);
    json_t *result = NULL;
    start(1, world_request("move_queue", "moved", name(2), NULL), NULL);
    wait_ms(200);
    start(1, world_request("move_queue", "moved", name(LEAVING), NULL), &result);
    wait_ms(200);
    start_decommission(LEAVING);
    expect_refusal(&result);
    expect_no_replica("moved");
    end();
}
END_TEST

// The slow disk delays the change of the engine, which comes before the new replica. It also keeps the
// leader's metadata behind, so that only the store knows of the decommissioning.
START_TEST(a_move_that_has_no_replica_there_yet_is_taken_back)
{
    begin();
    declare(3, "moved", CLASSIC, 0);
    world_slow_disk(fixture.world, 3, 500 * SIM_MS, 3 * SIM_S);
    json_t *result = NULL;
    start(1, world_request("move_queue", "moved", name(LEAVING), NULL), &result);
    wait_ms(200);
    start_decommission(LEAVING);
    const uint64_t started_ms = now_ms();
    expect_refusal(&result);
    ck_assert_uint_lt(now_ms() - started_ms, 10000);
    expect_no_replica("moved");
    end();
}
END_TEST

// Its leader gets the request before it learns of the decommissioning.
START_TEST(a_stream_whose_leader_was_paused_adds_no_replica)
{
    begin();
    declare(3, "stream", STREAM_OF_ONE, 0);
    ck_assert(world_inject(fixture.world, WORLD_PAUSE, 3, 0, 800 * SIM_MS));
    json_t *result = NULL;
    start(2, world_request("add_replica", "stream", name(LEAVING), NULL), &result);
    wait_ms(200);
    start_decommission(LEAVING);
    expect_refusal(&result);
    for (int i = 0; i < 200; i++) {
        expect_no_replica("stream");
        wait_ms(5);
    }
    end();
}
END_TEST

START_TEST(a_new_queue_prefers_a_drained_node)
{
    begin();
    start_decommission(LEAVING);
    wait_ms(500);
    for (uint32_t node = 1; node < LEAVING; node++) {
        RUN(node, "drain");
    }
    declare(LEAVING, "new", CLASSIC, 0);
    AWAIT(figure(1, "new", "messages") >= 0);
    expect_no_replica("new");
    for (uint32_t node = 1; node < LEAVING; node++) {
        RUN(node, "revive");
    }
    end();
}
END_TEST

// The pause keeps the queue's leader from beginning the move. A move that was kept would go on once both
// nodes are to stay.
START_TEST(a_planned_move_that_has_not_begun_is_dropped)
{
    begin();
    declare(2, "quorum", QUORUM_OF_ONE, 0);
    RUN(1, "add_member", "quorum", name(1), "--membership=voter");
    RUN(1, "add_member", "quorum", name(3), "--membership=voter");
    ck_assert(world_inject(fixture.world, WORLD_PAUSE, 2, 0, 400 * SIM_MS));
    start_decommission(3);
    wait_ms(150);
    start_decommission(LEAVING);
    wait_ms(2000);
    expect_no_replica("quorum");
    RUN(1, "decommission", name(3), "--cancel");
    RUN(1, "decommission", name(LEAVING), "--cancel");
    wait_ms(2000);
    expect_no_replica("quorum");
    end();
}
END_TEST

int main(void)
{
    Suite *suite = suite_create("a leaving node");
    TCase *quick = add_part(suite, "quick", 600);
    tcase_add_test(quick, commands_add_no_replica);
    tcase_add_test(quick, a_move_that_has_waited_for_another_is_refused);
    tcase_add_test(quick, a_move_that_has_no_replica_there_yet_is_taken_back);
    tcase_add_test(quick, a_stream_whose_leader_was_paused_adds_no_replica);
    tcase_add_test(quick, a_new_queue_prefers_a_drained_node);
    tcase_add_test(quick, a_planned_move_that_has_not_begun_is_dropped);
    return run_parts(suite);
}
