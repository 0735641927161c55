// SPDX-License-Identifier: Apache-2.0
// links: world
// The stop hooks of three pods run at about the same time.
#include "node/mgmt/fields.h"
#include "tests/unit/node/world_fixture.h"

enum { NODES = 3 };

// ---- helpers ----

static json_t *answers[NODES + 1];
static bool has_begun[NODES + 1];

static void begin_hook(uint32_t node)
{
    json_t *request = world_request("drain", "--when-safe", NULL);
    json_object_set_new(json_object_get(request, "options"), "timeout", json_string("10"));
    has_begun[node] = true;
    world_command(world, node, request, keep_answer, &answers[node]);
}

// Returns the one node that may stop. The others must have timed out, and be in service.
static uint32_t await_winner(void)
{
    uint32_t winner = 0;
    wait_ms(15000);
    for (uint32_t node = 1; node <= NODES; node++) {
        if (!has_begun[node]) {
            continue;
        }
        ck_assert(json_is_object(answers[node]));
        const bool has_won = answer_is_ok(answers[node]);
        ck_assert_msg(!has_won || winner == 0, "nodes %u and %u may both stop", winner, node);
        ck_assert(has_won || strstr(text_at(answers[node], "error"), "is in maintenance mode"));
        ck_assert_int_eq(ask(node, world_request("check_ready", NULL), "exit") != 0, has_won);
        winner = has_won ? node : winner;
        json_decref(answers[node]);
    }
    ck_assert_uint_ne(winner, 0);
    return winner;
}

// ---- tests ----

START_TEST(of_two_that_see_each_other_the_later_name_yields)
{
    start_nodes((uint64_t)_i);
    wait_ms(2000);
    // The metadata store's leader would be done before the other's mark arrives. So node 2 is made to lead.
    for (uint32_t i = 0; i < 4; i++) {
        ck_assert_int_eq(ask(i % 2 ? 3 : 1, world_request(i < 2 ? "drain" : "revive", NULL), "exit"), 0);
        wait_ms(2000);
    }
    begin_hook(3);
    begin_hook(1);
    ck_assert_uint_eq(await_winner(), 1);
    end_nodes();
}
END_TEST

START_TEST(only_one_node_may_stop_however_the_hooks_overlap)
{
    start_nodes((uint64_t)_i);
    for (uint32_t i = 0; i < NODES; i++) {
        begin_hook(1 + ((uint32_t)_i + i) % NODES);
        wait_ms(sim_range(world_sim(world), 0, (uint64_t)_i));
    }
    await_winner();
    end_nodes();
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("safe_drain");
    tcase_set_timeout(tests, 60);
    tcase_add_loop_test(tests, of_two_that_see_each_other_the_later_name_yields, 1, 4);
    tcase_add_loop_test(tests, only_one_node_may_stop_however_the_hooks_overlap, 1, 16);
    return suite_run("safe_drain", tests);
}
