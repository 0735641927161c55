// SPDX-License-Identifier: Apache-2.0
// Replication over links that are narrow, or that lose large packets.
// links: world
#include "tests/unit/node/flood_fixture.h"

enum { KB = 1000, MB = 1000 * KB };

static void narrow_links(uint64_t mbit_per_s, uint64_t delay_ms)
{
    world_set_link(fixture.world, 0, 0,
                   (struct world_link){.bits_per_s = mbit_per_s * MB,
                                       .delay_ns = delay_ms * SIM_MS,
                                       .queue_ns = 50 * SIM_MS});
}

START_TEST(the_simulated_link_has_its_delay_and_its_bandwidth)
{
    fixture_begin(3, NULL);
    amqp09_declare(peer_open(DIALECT_AMQP09, 0), "q", "quorum", 0);
    narrow_links(8, 20);
    const uint64_t small_ms = flood_finish(flood_add(1, "q", 10, 1, 10), 10000);
    ck_assert(small_ms >= 400 && small_ms < 1000);
    const uint64_t before = world_link_bytes(fixture.world, 1, 2);
    const uint64_t large_ms = flood_finish(flood_add(1, "q", 100 * KB, 2, 20), 10000);
    ck_assert(large_ms >= 2000 && large_ms < 3000);
    wait_ms(100);
    ck_assert_uint_ge(world_link_bytes(fixture.world, 1, 2) - before, 2 * MB);
    fixture_end();
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("narrow_link");
    tcase_set_timeout(tests, 170);
    tcase_add_test(tests, the_simulated_link_has_its_delay_and_its_bandwidth);
    return suite_run("narrow_link", tests);
}
