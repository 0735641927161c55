// SPDX-License-Identifier: Apache-2.0
// A shovel that ends with its source's length must not take a queue for empty that only seems to be.
// links: world
#include "tests/unit/node/cluster/narrow_fixture.h"
#include "tests/unit/suite.h"

enum { MESSAGES = 5, OUTAGE_S = 60 };

static uint32_t asked;  // The node that takes the commands.

static void command(json_t *request)
{
    ck_assert(answer_has(asked, request, "\"exit\":0"));
}

static bool has_shovel(void)
{
    return answer_has(asked, world_request("list_parameters", NULL), "queue-length");
}

static void declare_source(int32_t replicas, bool is_single_active)
{
    struct peer *p = peer_open_at(2, DIALECT_AMQP09, 0);
    struct buf arguments = {0};
    table_put_text(&arguments, "x-queue-type", "quorum");
    table_put_i32(&arguments, "x-quorum-initial-group-size", replicas);
    table_put_bool(&arguments, "x-single-active-consumer", is_single_active);
    amqp_send_queue_declare(&p->out, 1,
                            &(struct amqp_queue_declare){.queue = span_str("from"),
                                                         .durable = true,
                                                         .arguments = buf_span(&arguments)});
    amqp_send_queue_bind(&p->out, 1,
                         &(struct amqp_queue_bind){.queue = span_str("from"),
                                                   .exchange = span_str("amq.topic"),
                                                   .routing_key = span_str("from")});
    buf_deinit(&arguments);
    peer_flush(p);
    wait_ms(1000);
}

// The source has its only replica on node 2.
static void begin_with_source(uint64_t messages)
{
    begin(1);
    asked = 1;
    declare_source(1, false);
    declare(1, "to", "classic");
    if (messages > 0) {
        flood_finish(flood_add(1, "from", 10, messages, messages), 1000);
    }
}

static void add_shovel(const char *name, bool is_remote)
{
    char shovel[256];
    snprintf(shovel, sizeof(shovel),
             "{\"src-uri\":\"amqp://%s\",\"src-queue\":\"from\",\"dest-uri\":\"amqp://\","
             "\"dest-queue\":\"to\",\"src-delete-after\":\"queue-length\"}",
             is_remote ? world_node_host(fixture.world, 1) : "");
    command(world_request("set_parameter", "shovel", name, shovel, NULL));
}

static uint32_t owner(void)
{
    for (uint32_t node = 1; node <= 3; node++) {
        if (answer_has(asked, world_request("shovel_status", NULL), world_node_name(fixture.world, node))) {
            return node;
        }
    }
    ck_abort_msg("the shovel has no node");
    return 0;
}

// A link's name decides its node.
static void add_shovel_off_node_2(bool is_remote)
{
    for (char name[] = "a";; name[0]++) {
        ck_assert(name[0] <= 'z');
        add_shovel(name, is_remote);
        wait_ms(5000);
        if (owner() != 2) {
            return;
        }
        command(world_request("clear_parameter", "shovel", name, NULL));
        wait_ms(1000);
    }
}

static void stop_source(void)
{
    ck_assert(world_inject(fixture.world, WORLD_KILL, 2, 0, OUTAGE_S * SIM_S));
    wait_ms(3000);
}

static void check_shovel_outlasts_outage(void)
{
    wait_ms((OUTAGE_S - 10) * 1000);
    ck_assert(has_shovel());
    wait_ms(20000);
}

static void end_with_moved(uint8_t messages)
{
    wait_ms(30000);
    ck_assert(!has_shovel());
    struct peer *p = peer_open_at(asked, DIALECT_AMQP09, 0);
    amqp_send_queue_declare(&p->out, 1,
                            &(struct amqp_queue_declare){.queue = span_str("to"), .passive = true});
    peer_flush(p);
    wait_ms(1000);
    const uint8_t counted[] = {2, 't', 'o', 0, 0, 0, messages};
    ck_assert(peer_has_received(p, span_of(counted, sizeof(counted))));
    fixture_end();
}

START_TEST(a_shovel_waits_for_the_length_of_an_unavailable_source)
{
    const uint8_t messages = _i < 2 ? MESSAGES : 0;
    begin_with_source(messages);
    stop_source();
    add_shovel("s", _i % 2);
    check_shovel_outlasts_outage();
    end_with_moved(messages);
}
END_TEST

START_TEST(a_running_shovel_waits_for_a_source_that_becomes_unavailable)
{
    begin_with_source(MESSAGES);
    command(world_request("pause_queue", "from", NULL));
    add_shovel_off_node_2(_i);
    ck_assert(answer_has(1, world_request("shovel_status", NULL), "running"));
    stop_source();
    check_shovel_outlasts_outage();
    command(world_request("resume_queue", "from", NULL));
    end_with_moved(MESSAGES);
}
END_TEST

// The destination refuses the messages, so the shovel holds them all when its node dies.
START_TEST(a_shovel_waits_for_the_messages_that_its_dead_node_holds)
{
    begin(1);
    asked = 2;
    declare_source(3, _i);
    declare(2, "to", "classic");
    flood_finish(flood_add(2, "from", 10, MESSAGES, MESSAGES), 1000);
    command(world_request("set_policy", "full", "^to$", "{\"max-length\":0,\"overflow\":\"reject-publish\"}",
                          NULL));
    add_shovel_off_node_2(false);
    ck_assert(world_inject(fixture.world, WORLD_POWER_CUT, owner(), 0, 200 * SIM_S));
    wait_ms(10000);
    command(world_request("clear_policy", "full", NULL));
    wait_ms(20000);
    ck_assert(has_shovel());
    wait_ms(60000);
    end_with_moved(MESSAGES);
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("shovel_length");
    tcase_set_timeout(tests, 170);
    tcase_add_loop_test(tests, a_shovel_waits_for_the_length_of_an_unavailable_source, 0, 4);
    tcase_add_loop_test(tests, a_running_shovel_waits_for_a_source_that_becomes_unavailable, 0, 2);
    tcase_add_loop_test(tests, a_shovel_waits_for_the_messages_that_its_dead_node_holds, 0, 2);
    return suite_run("shovel_length", tests);
}
