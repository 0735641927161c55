// SPDX-License-Identifier: Apache-2.0
// links: world
// Whole nodes that restart at awkward moments.
#include "tests/unit/node/world_fixture.h"

// ---- helpers ----

static void command(uint32_t node, json_t *request)
{
    ck_assert_int_eq(ask(node, request, "exit"), 0);
}

static void declare(uint32_t node, const char *type)
{
    json_t *request = world_request("import_definitions", NULL);
    json_object_set_new(request, "body",
                        json_sprintf("{\"queues\": [{\"name\": \"q\", \"vhost\": \"/\", \"durable\": true, "
                                     "\"arguments\": {\"x-queue-type\": \"%s\"}}]}",
                                     type));
    command(node, request);
    wait_ms(500);
}

static void lead(uint32_t node)
{
    if (world_queue_leader(world, "/", "q") != node) {
        command(node, world_request("transfer_leadership", "q", world_node_name(world, node), NULL));
    }
}

static void declare_quorum_queue(uint32_t leader)
{
    declare(leader, "quorum");
    lead(leader);
}

// Its first record names only one replica, which is on node 1.
static void replicate_classic_queue(uint32_t leader)
{
    declare(1, "classic");
    ck_assert_uint_eq(world_queue_leader(world, "/", "q"), 1);
    command(1, world_request("set_policy", "p", "q", "{\"consensus-engine\": \"raft\"}", NULL));
    wait_ms(1000);
    lead(leader);
}

// ---- tests ----

// The node has deleted the replica's log, but its metadata store has fallen back to a record that names it.
// A blank replica would vote for node 3, which lacks what was committed while it was cut off.
START_TEST(a_deleted_replica_does_not_come_back_blank_and_vote)
{
    start_nodes((uint64_t)_i);
    declare_quorum_queue(3);
    for (uint32_t node = 1; node <= 2; node++) {  // An orderly stop saves the metadata store.
        ck_assert(world_inject(world, WORLD_RESTART, node, 0, SIM_MS));
        wait_ms(3000);
    }
    ck_assert(world_inject(world, WORLD_CUT_OFF, 3, 0, 5 * SIM_S));
    wait_ms(3000);
    for (int i = 0; i < 3; i++) {
        command(1, world_request("purge_queue", "q", NULL));
    }
    command(1, world_request("delete_queue", "q", NULL));
    wait_ms(20);
    ck_assert(world_inject(world, WORLD_KILL, 1, 0, 3 * SIM_S));
    ck_assert(world_inject(world, WORLD_KILL, 2, 0, 3 * SIM_S));
    wait_ms(10000);
    ck_assert_uint_eq(world_queue_leader(world, "/", "q"), 0);
    end_nodes();
}
END_TEST

// The same if the store has fallen back to before the queue's declaration. Node 3 has the deletion without
// knowing that it is committed, so as the next leader it has the others apply the declaration alone.
START_TEST(a_deleted_replica_does_not_come_back_when_its_record_is_applied_again)
{
    enum { SYNC_MS = 40 };
    start_nodes(1 + (uint64_t)_i / 2);
    wait_ms(1000);
    (_i % 2 == 0 ? declare_quorum_queue : replicate_classic_queue)(3);
    wait_ms(500);
    world_set_delays(world, SYNC_MS * SIM_MS, 200 * SIM_US);
    ck_assert(world_slow_disk(world, 2, 5 * SIM_S, 5 * SIM_S));  // It stays alive, but cannot lead.
    ck_assert(world_slow_disk(world, 1, 2 * SYNC_MS * SIM_MS, 2 * SYNC_MS * SIM_MS));  // It commits last.
    world_command(world, 1, world_request("delete_queue", "q", NULL), NULL, NULL);
    wait_ms(2 * SYNC_MS);
    ck_assert(world_inject(world, WORLD_CUT_OFF, 3, 0, 400 * SIM_MS));
    wait_ms(300);
    ck_assert(world_inject(world, WORLD_KILL, 1, 0, SIM_MS));
    while (world_metadata_leader(world) == 0) {
        wait_ms(1);
    }
    ck_assert(world_slow_disk(world, 3, 2 * SIM_S, 2 * SIM_S));  // That delays its first commit.
    for (int i = 0; i < 500; i++) {
        wait_ms(10);
        ck_assert(!world_runs_replica(world, 1, "/", "q"));
    }
    wait_ms(15000);
    end_nodes();  // This reports a follower that has lost what it had acknowledged.
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("node_restart");
    tcase_set_timeout(tests, 60);
    tcase_add_loop_test(tests, a_deleted_replica_does_not_come_back_blank_and_vote, 1, 13);
    tcase_add_loop_test(tests, a_deleted_replica_does_not_come_back_when_its_record_is_applied_again, 0, 16);
    return suite_run("node_restart", tests);
}
