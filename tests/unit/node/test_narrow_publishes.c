// SPDX-License-Identifier: Apache-2.0
// Publishers on node 2 fill the link to their queues on node 1. Everybody still gets a turn.
// links: world
#include "tests/unit/node/flood_fixture.h"

enum { HOME = 1, FAR = 2, FLOODS = 6, KB = 1000, WINDOW_BYTES = 4000 * KB };

static struct peer *admin;

static void set_up(void)
{
    fixture_begin(3, NULL);
    admin = peer_open(DIALECT_AMQP09, 0);
}

static void tear_down(void)
{
    world_set_link(fixture.world, 0, 0, (struct world_link){0});
    fixture_end();
}

static void narrow_links(uint64_t mbit_per_s, uint64_t delay_ms)
{
    const struct world_link link = {
        .bits_per_s = mbit_per_s * KB * KB, .delay_ns = delay_ms * SIM_MS, .queue_ns = 50 * SIM_MS};
    world_set_link(fixture.world, 0, 0, link);
}

static void fill_link(uint64_t mbit_per_s, const char *type, size_t bytes)
{
    amqp09_declare(admin, "quiet", type, 0);
    for (char name[] = "a"; name[0] < 'a' + FLOODS; name[0]++) {
        amqp09_declare(admin, name, type, 0);
    }
    for (char name[] = "a"; name[0] < 'a' + FLOODS; name[0]++) {
        flood_add(FAR, name, bytes, WINDOW_BYTES / bytes, UINT64_MAX);
    }
    narrow_links(mbit_per_s, 1);
    floods_run(3000);
}

START_TEST(a_new_consumer_is_not_told_that_there_is_no_majority)
{
    static const uint8_t CONSUME_OK[] = {0, 60, 0, 21};
    struct peer *consumer = peer_open_at(FAR, DIALECT_AMQP09, 0);
    fill_link(10, _i == 0 ? "classic" : "quorum", 100 * KB);
    amqp09_put_consume(consumer, "quiet");
    peer_flush(consumer);
    for (int i = 0; i < 300 && consumer->received.len == 0; i++) {
        floods_run(100);
    }
    ck_assert(peer_has_received(consumer, span_of(CONSUME_OK, sizeof(CONSUME_OK))));
}
END_TEST

START_TEST(the_floods_share_the_link_and_send_nothing_twice)
{
    enum { BYTES = 20 * KB };
    fill_link(25, "classic", BYTES);
    floods_run(12000);
    uint64_t all = 0;
    for (int i = 0; i < FLOODS; i++) {
        all += floods[i].confirmed;
    }
    for (int i = 0; i < FLOODS; i++) {
        ck_assert_uint_ge(floods[i].confirmed, all / FLOODS / 2);
    }
    ck_assert_uint_ge(all * BYTES, world_link_bytes(fixture.world, FAR, HOME) * 9 / 10);
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("narrow publishes");
    tcase_add_checked_fixture(tests, set_up, tear_down);
    tcase_set_timeout(tests, 170);
    tcase_add_loop_test(tests, a_new_consumer_is_not_told_that_there_is_no_majority, 0, 2);
    tcase_add_test(tests, the_floods_share_the_link_and_send_nothing_twice);
    return suite_run("narrow_publishes", tests);
}
