// SPDX-License-Identifier: Apache-2.0
// A queue without a majority is declared with counts of zero. A shovel must not take it for empty.
// links: world
#include "tests/unit/node/narrow_fixture.h"
#include "tests/unit/suite.h"

enum { MESSAGES = 5, OUTAGE_S = 60 };

static void command(json_t *request)
{
    ck_assert(answer_has(1, request, "\"exit\":0"));
}

static bool has_shovel(void)
{
    return answer_has(1, world_request("list_parameters", NULL), "queue-length");
}

// The source has its only replica on node 2.
static void begin_with_source(uint64_t messages)
{
    begin(1);
    amqp09_declare(peer_open_at(2, DIALECT_AMQP09, 0), "from", "quorum", 1);
    declare(1, "to", "classic");
    flood_finish(flood_add(1, "from", 10, MESSAGES, messages), 1000);
}

static void add_shovel(bool is_remote)
{
    char shovel[256];
    snprintf(shovel, sizeof(shovel),
             "{\"src-uri\":\"amqp://%s\",\"src-queue\":\"from\",\"dest-uri\":\"amqp://\","
             "\"dest-queue\":\"to\",\"src-delete-after\":\"queue-length\"}",
             is_remote ? world_node_host(fixture.world, 1) : "");
    command(world_request("set_parameter", "shovel", "s", shovel, NULL));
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
    struct peer *p = peer_open_at(1, DIALECT_AMQP09, 0);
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
    add_shovel(_i % 2);
    check_shovel_outlasts_outage();
    end_with_moved(messages);
}
END_TEST

START_TEST(a_running_shovel_waits_for_a_source_that_becomes_unavailable)
{
    begin_with_source(MESSAGES);
    command(world_request("pause_queue", "from", NULL));
    add_shovel(_i);
    wait_ms(3000);
    ck_assert(answer_has(1, world_request("shovel_status", NULL), "running"));
    ck_assert(!answer_has(1, world_request("shovel_status", NULL), world_node_name(fixture.world, 2)));
    stop_source();
    check_shovel_outlasts_outage();
    command(world_request("resume_queue", "from", NULL));
    end_with_moved(MESSAGES);
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("shovel_length");
    tcase_set_timeout(tests, 170);
    tcase_add_loop_test(tests, a_shovel_waits_for_the_length_of_an_unavailable_source, 0, 4);
    tcase_add_loop_test(tests, a_running_shovel_waits_for_a_source_that_becomes_unavailable, 0, 2);
    return suite_run("shovel_length", tests);
}
