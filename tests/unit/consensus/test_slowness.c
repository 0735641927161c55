// SPDX-License-Identifier: Apache-2.0
// The verdicts of several nodes on themselves, over hours of made-up delays.
// links: node/base consensus/peer
#include "consensus/peer/slowness.h"
#include "node/base/env.h"
#include "node/base/units.h"
#include "tests/unit/suite.h"

enum { NODES_MAX = 5, SAMPLES_PER_S = 1000 / SLOWNESS_SAMPLE_MS, HOUR_S = 3600 };

static struct {
    struct slowness nodes[NODES_MAX];
    uint64_t sync_ms[NODES_MAX];
    uint32_t count;
    uint32_t steps_back;  // How often any node has.
    uint64_t now_ns;
} cluster;

static void begin(uint32_t count)
{
    memset(&cluster, 0, sizeof(cluster));
    cluster.count = count;
}

static bool is_back(uint32_t node)
{
    return slowness_steps_back(&cluster.nodes[node].report);
}

static void sample(void)
{
    cluster.now_ns += SLOWNESS_SAMPLE_MS * NS_PER_MS;
    for (uint32_t i = 0; i < cluster.count; i++) {
        struct slow_peer peers[NODES_MAX];
        struct slow_view view = {.node_id = i, .members = cluster.count, .peers = peers};
        for (uint32_t k = 0; k < cluster.count; k++) {
            if (k != i) {
                peers[view.peers_count++] = (struct slow_peer){k, cluster.nodes[k].report};
            }
        }
        const bool was_back = is_back(i);
        slowness_add_sample(&cluster.nodes[i],
                            (uint64_t[SLOW_CAUSES]){[SLOW_DISK] = cluster.sync_ms[i] * 1000});
        slowness_judge(&cluster.nodes[i], &view, cluster.now_ns);
        cluster.steps_back += is_back(i) && !was_back;
    }
}

static void pass_s(int seconds)
{
    for (int i = 0; i < seconds * SAMPLES_PER_S; i++) {
        sample();
    }
}

static const struct {
    uint64_t sync_ms[NODES_MAX];
    uint32_t count, steps_back;
} STEADY[] = {
    {{300}, 1, 0},
    {{300, 1}, 2, 0},
    {{300, 1, 1}, 3, 1},
    {{49, 0, 0}, 3, 0},
    {{50, 6, 6}, 3, 1},
    {{300, 40, 1}, 3, 0},
    {{900, 100, 1}, 3, 1},
    {{300, 300, 1, 1}, 4, 0},
    {{300, 300, 1, 1, 1}, 5, 2},
    {{300, 300, 300, 1, 1}, 5, 0},
};

START_TEST(only_a_minority_that_is_far_slower_steps_back)
{
    begin(STEADY[_i].count);
    memcpy(cluster.sync_ms, STEADY[_i].sync_ms, sizeof(cluster.sync_ms));
    pass_s(600);
    ck_assert_uint_eq(cluster.steps_back, STEADY[_i].steps_back);
    for (uint32_t i = 0; i < cluster.count; i++) {
        ck_assert(is_back(i) == (i < STEADY[_i].steps_back));
    }
}
END_TEST

START_TEST(a_worse_node_takes_the_place_of_a_slow_one)
{
    begin(3);
    cluster.sync_ms[0] = 100;
    pass_s(10);
    ck_assert(is_back(0));
    cluster.sync_ms[1] = 1000;
    pass_s(10);
    ck_assert(!is_back(0) && is_back(1));
}
END_TEST

// It must be well for 10, 20, 40 and then 80 s.
START_TEST(a_node_that_is_slow_on_and_off_soon_stays_back)
{
    begin(3);
    for (int i = 0; i < 50; i++) {
        cluster.sync_ms[0] = 300;
        pass_s(10);
        cluster.sync_ms[0] = 1;
        pass_s(60);
    }
    ck_assert_uint_eq(cluster.steps_back, 4);
    pass_s(30);
    ck_assert(!is_back(0));
}
END_TEST

START_TEST(a_load_that_slows_down_whichever_node_leads_moves_ever_more_seldom)
{
    begin(3);
    uint32_t leader = 0;
    for (int i = 0; i < HOUR_S * SAMPLES_PER_S; i++) {
        cluster.sync_ms[leader] = 1;
        leader = is_back(leader) ? (leader + 1) % (uint32_t)_i : leader;
        cluster.sync_ms[leader] = 300;
        sample();
    }
    ck_assert_uint_le(cluster.steps_back, 45);
}
END_TEST

// Each node has a wait of up to a second, every _i seconds on average.
START_TEST(nodes_that_take_turns_at_random_waits_do_not_step_back)
{
    struct rng rng;
    rng_seed(&rng, 1);
    begin(3);
    for (int i = 0; i < HOUR_S * SAMPLES_PER_S; i++) {
        for (uint64_t *ms = cluster.sync_ms; ms < cluster.sync_ms + cluster.count; ms++) {
            if (*ms > SLOWNESS_SAMPLE_MS) {
                *ms -= SLOWNESS_SAMPLE_MS;
            } else {
                *ms = rng_below(&rng, rng_below(&rng, (uint64_t)_i * SAMPLES_PER_S) == 0 ? 1000 : 10);
            }
        }
        sample();
    }
    ck_assert_uint_eq(cluster.steps_back, 0);
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("slowness");
    tcase_add_loop_test(t, only_a_minority_that_is_far_slower_steps_back, 0,
                        sizeof(STEADY) / sizeof(STEADY[0]));
    tcase_add_test(t, a_worse_node_takes_the_place_of_a_slow_one);
    tcase_add_test(t, a_node_that_is_slow_on_and_off_soon_stays_back);
    tcase_add_loop_test(t, a_load_that_slows_down_whichever_node_leads_moves_ever_more_seldom, 2, 4);
    tcase_add_loop_test(t, nodes_that_take_turns_at_random_waits_do_not_step_back, 1, 30);
    return suite_run("slowness", t);
}
