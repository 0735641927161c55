// SPDX-License-Identifier: Apache-2.0
// A TTL that is raised or removed reaches the messages that wait, and their own expiration stays.
// links: world
#include "tests/unit/node/publisher_fixture.h"

enum { SLACK_MS = 3000, TYPES_COUNT = 2 };
enum event { NOTHING, HELD, GROUPED, SET_LATER, LEADER_KILLED, ALL_RESTART, EVENTS };
static const char *const TYPES[TYPES_COUNT] = {"quorum", "classic"};

static void set_policy(const char *ttl, bool has_groups)
{
    char definition[128];
    snprintf(definition, sizeof(definition), "{%s %s \"max-length\": 9}", ttl,
             has_groups ? "\"message-group-by\": \"routing-key\"," : "");
    run(world_request("set_policy", "p", "^q$", definition, NULL));
}

// `expiration` may be NULL.
static void publish_expiring(struct peer *p, const char *expiration)
{
    struct content_properties own = {.flags = PROPERTY_DELIVERY_MODE, .delivery_mode = 2};
    if (expiration) {
        own.flags |= PROPERTY_EXPIRATION;
        own.expiration = span_str(expiration);
    }
    struct buf properties = {0};
    content_properties_put(&properties, &own);
    amqp_send_basic_publish(&p->out, 1, &(struct amqp_basic_publish){.routing_key = span_str("q")});
    content_frames_put(&p->out, 1, 131072, buf_span(&properties), span_str("waits"));
    peer_flush(p);
    buf_deinit(&properties);
}

static void expect_at(uint64_t start_ns, uint64_t seconds, int before)
{
    wait_ms(seconds * 1000 - SLACK_MS - (world_sim(fixture.world)->now - start_ns) / SIM_MS);
    ck_assert_int_eq(messages_in("q"), before);
    wait_ms(SLACK_MS + SLACK_MS);
    ck_assert_int_eq(messages_in("q"), before - 1);
}

// The queue's TTL is 60 s at first, and then 120 s or none.
START_TEST(each_message_expires_by_the_new_ttl_or_its_own)
{
    const enum event event = (enum event)(_i % EVENTS);
    const bool is_removed = _i / EVENTS % 2, has_groups = event == GROUPED;
    fixture_begin(3, "heartbeat = 0");
    amqp09_declare(peer_open(DIALECT_AMQP09, 0), "q", TYPES[_i / EVENTS / 2], 0);
    set_policy(event == SET_LATER ? "" : "\"message-ttl\": 60000,", has_groups);
    struct peer *p = peer_open_at(2, DIALECT_AMQP09, 0);
    const uint64_t start_ns = world_sim(fixture.world)->now;
    publish_expiring(p, "40000");
    publish_expiring(p, "90000");
    publish_expiring(p, "150000");
    publish_expiring(p, NULL);
    if (event == HELD) {
        amqp09_put_consume(p, "q");
        peer_flush(p);
    } else if (event == SET_LATER) {
        set_policy("\"message-ttl\": 60000,", has_groups);
    }
    for (uint32_t node = 1; node <= 3 && event == ALL_RESTART; node++) {
        ck_assert(world_inject(fixture.world, WORLD_RESTART, node, 0, SIM_S));
    }
    ck_assert(event != LEADER_KILLED || world_inject(fixture.world, WORLD_KILL, 1, 0, SIM_S));
    wait_ms(20000);
    set_policy(is_removed ? "" : "\"message-ttl\": 120000,", has_groups);
    wait_ms(1000);
    if (event == HELD) {
        peer_close(p);
    }
    expect_at(start_ns, 40, 4);
    expect_at(start_ns, 90, 3);
    if (is_removed) {
        expect_at(start_ns, 150, 2);
        wait_ms(200000);
        ck_assert_int_eq(messages_in("q"), 1);
    } else {
        wait_ms(30000 - 2 * SLACK_MS);
        ck_assert_int_eq(messages_in("q"), 2);
        wait_ms(SLACK_MS + SLACK_MS);
        ck_assert_int_eq(messages_in("q"), 0);
    }
    fixture_end();
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("longer ttl");
    tcase_set_timeout(tests, 60);
    tcase_add_loop_test(tests, each_message_expires_by_the_new_ttl_or_its_own, 0, 2 * TYPES_COUNT * EVENTS);
    return suite_run("longer_ttl", tests);
}
