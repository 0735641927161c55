// SPDX-License-Identifier: Apache-2.0
// links: consensus consensus/raft consensus/solo node/base
// Read leases of the raft engine: what they promise, and for how long a commit waits for them.
#include "tests/unit/consensus/raft_cluster.h"
#include "tests/unit/suite.h"

static struct cluster cluster;
static uint32_t cut_node;  // No packet reaches it.

static void drop_at_cut(struct cluster *c, struct cl_packet *p)
{
    (void)c;
    if (p->to_node == cut_node) {
        p->due = UINT64_MAX;
    }
}

static struct consensus_status status_of(uint32_t node)
{
    struct consensus_status status;
    cl_status(&cluster, node, &status);
    return status;
}

static void settle(void)
{
    ck_assert(cl_settle(&cluster));
}

static void pass_time(uint64_t ns)
{
    cluster.now += ns;
    for (uint32_t node = 1; node <= 3; node++) {
        cl_timeout(&cluster, node);
    }
    settle();
}

// Node 1 leads.
static void set_up(void)
{
    cut_node = 0;
    cl_init(&cluster, 3, 3, 1);
    cluster.on_packet = drop_at_cut;
    for (uint32_t node = 1; node <= 3; node++) {
        cluster.nodes[node].is_sync = true;
        cl_start(&cluster, node, node == 1);
    }
    pass_time(0);
    ck_assert_uint_eq(status_of(1).commit, 1);
}

static void tear_down(void)
{
    cl_deinit(&cluster);
}

static void ask_for_lease(void)
{
    struct consensus_out out;
    raft_ops.ask_lease(cluster.nodes[1].r, cluster.now);
    cluster.reads[1].id = 1;
    ck_assert_int_eq(raft_ops.read_barrier(cluster.nodes[1].r, 1, cluster.now, &out), RC_OK);
    cl_out(&cluster, 1, &out, NULL);
}

static uint64_t lease_left(void)
{
    return raft_ops.lease_left(cluster.nodes[1].r, cluster.now);
}

static void renew(void)
{
    ask_for_lease();
    settle();
}

static void propose(void)
{
    ck_assert_int_eq(cl_propose(&cluster, 1, 1), RC_OK);
    settle();
}

static void transfer_to_node_2(void)
{
    struct consensus_out out;
    ck_assert_int_eq(raft_ops.transfer(cluster.nodes[1].r, 2, cluster.now, &out), RC_OK);
    cl_out(&cluster, 1, &out, NULL);
    settle();
    ck_assert_int_eq(status_of(2).role, ROLE_LEADER);
}

static void expect_commit_only_after_the_lease(uint32_t leader)
{
    pass_time(CONSENSUS_LEASE_WAIT_NS - 1);
    ck_assert_uint_eq(status_of(leader).commit, 1);
    pass_time(1);
    ck_assert_uint_eq(status_of(leader).commit, 2);
}

START_TEST(a_lease_counts_from_the_question_and_needs_a_majority)
{
    ask_for_lease();
    ck_assert_uint_eq(lease_left(), 0);
    cluster.now += 1000;
    settle();
    ck_assert_uint_eq(lease_left(), CONSENSUS_LEASE_NS - 1000);
    cluster.now += CONSENSUS_LEASE_NS;
    ck_assert_uint_eq(lease_left(), 0);
}
END_TEST

START_TEST(a_leaders_own_lease_delays_no_commit)
{
    renew();
    ck_assert_uint_gt(lease_left(), 0);
    cut_node = 3;
    propose();
    ck_assert_uint_eq(status_of(1).commit, 2);
}
END_TEST

START_TEST(a_new_leader_waits_out_a_lease_that_only_its_voter_knows)
{
    cut_node = 2;
    renew();
    ck_assert_uint_gt(lease_left(), 0);
    cut_node = 0;
    transfer_to_node_2();
    expect_commit_only_after_the_lease(2);
}
END_TEST

START_TEST(a_new_leader_does_not_wait_if_there_was_no_lease)
{
    transfer_to_node_2();
    ck_assert_uint_eq(status_of(2).commit, 2);
}
END_TEST

START_TEST(a_change_of_members_ends_the_lease_and_waits_it_out)
{
    renew();
    ck_assert_uint_gt(lease_left(), 0);
    struct consensus_out out;
    const struct member_change removal = {.kind = MEMBER_REMOVE, .member.replica_id = 3};
    ck_assert_int_eq(raft_ops.change_members(cluster.nodes[1].r, &removal, cluster.now, &out), RC_OK);
    cl_out(&cluster, 1, &out, NULL);
    settle();
    ck_assert_uint_eq(lease_left(), 0);
    expect_commit_only_after_the_lease(1);
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("leases");
    tcase_add_checked_fixture(tests, set_up, tear_down);
    tcase_add_test(tests, a_lease_counts_from_the_question_and_needs_a_majority);
    tcase_add_test(tests, a_leaders_own_lease_delays_no_commit);
    tcase_add_test(tests, a_new_leader_waits_out_a_lease_that_only_its_voter_knows);
    tcase_add_test(tests, a_new_leader_does_not_wait_if_there_was_no_lease);
    tcase_add_test(tests, a_change_of_members_ends_the_lease_and_waits_it_out);
    return suite_run("raft_lease", tests);
}
