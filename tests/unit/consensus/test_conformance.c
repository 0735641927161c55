// SPDX-License-Identifier: Apache-2.0
// links: consensus consensus/raft consensus/solo node/base
// One script for every engine (decision 13): proposals, crashes, partitions, lost messages, read barriers, transfers and
// changes of members. It branches on traits and on the quorum only. It runs every engine of the registry, with those of
// tests/samples, and the small engine of granted_engine.h.
#include "tests/unit/consensus/granted_engine.h"

// ---- fixture -----------------------------------------------------------------------------------------------------

// Those with three replicas come first.
static struct run {
    const struct consensus_ops *ops;
    uint32_t replicas;
} runs[2 * (CONSENSUS_ENGINES_MAX + 1)];
static int runs_count, replicated_runs;

static void add_runs(uint32_t replicas)
{
    for (uint32_t i = 0; consensus_engine_at(i) != NULL; i++) {
        if (replicas == 1 || !consensus_engine_at(i)->traits.is_single) {
            runs[runs_count++] = (struct run){consensus_engine_at(i), replicas};
        }
    }
    runs[runs_count++] = (struct run){&granted_ops, replicas};
}

static struct cluster c;
static struct config members;  // What is granted to an engine that does not elect itself.
static uint32_t cut_off;       // Bit i: nothing reaches or leaves node i.
static uint32_t loss_percent;
static uint64_t dice;

static bool is_cut_off(uint32_t node)
{
    return cut_off >> node & 1;
}

static uint32_t roll(uint32_t below)
{
    dice = dice * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(dice >> 33) % below;
}

static void lose_packets(struct cluster *cluster, struct cl_packet *p)
{
    if (is_cut_off(p->from_node) || is_cut_off(p->to_node) || roll(100) < loss_percent) {
        p->due = UINT64_MAX;
    }
}

static void open_group(const struct consensus_ops *ops, uint32_t replicas)
{
    cl_init(&c, replicas, replicas, 7);
    c.ops = ops;
    c.on_packet = lose_packets;
    members = c.initial;
    cut_off = loss_percent = 0;
    for (uint32_t i = 1; i <= c.count; i++) {
        c.nodes[i].is_sync = true;
        cl_start(&c, i, false);
    }
}

static void open_cluster(int number)
{
    open_group(runs[number].ops, runs[number].replicas);
}

// ---- helpers -----------------------------------------------------------------------------------------------------

// Whether three voters go on without one of them.
static bool has_spare(void)
{
    return quorum_spare(c.ops->quorum, 3, 3) > 0;
}

// A leader becomes ready with its first commit, so one that has too few voters for that is taken as it is.
static bool serves(const struct consensus_status *st)
{
    const uint32_t reached = c.count - (uint32_t)__builtin_popcount(cut_off);
    return st->is_ready || !quorum_can_commit(c.ops->quorum, c.count, reached);
}

static uint32_t leader_of(uint64_t *term)
{
    uint32_t leader = 0;
    for (uint32_t i = 1; i <= c.count; i++) {
        struct consensus_status st;
        if (c.nodes[i].r != NULL) {
            cl_status(&c, i, &st);
            if (st.role == ROLE_LEADER && serves(&st) && st.term >= *term) {
                *term = st.term;
                leader = i;
            }
        }
    }
    return leader;
}

static void grant_to(uint32_t node, uint64_t epoch, uint32_t leader)
{
    struct consensus_out out;
    c.ops->epoch_granted(c.nodes[node].r, epoch, c.nodes[leader].replica_id, &members, c.now, &out);
    cl_out(&c, node, &out, NULL);
}

static bool can_be_granted(uint32_t node)
{
    return c.nodes[node].r != NULL && !is_cut_off(node) && config_find_node(&members, node) != NULL;
}

// What stands outside such an engine: the longest log of the newest epoch leads next.
static void grant(void)
{
    uint32_t best = 0;
    struct consensus_status top = {0};
    uint64_t top_term = 0;
    uint64_t epoch = 0;
    for (uint32_t i = 1; i <= c.count; i++) {
        if (!can_be_granted(i)) {
            continue;
        }
        struct consensus_status st;
        cl_status(&c, i, &st);
        uint64_t term = c.ops->term_at(c.nodes[i].r, st.last);
        if (best == 0 || term > top_term || (term == top_term && st.last > top.last)) {
            best = i;
            top = st;
            top_term = term;
        }
        epoch = st.term > epoch ? st.term : epoch;
    }
    for (uint32_t i = 1; i <= c.count; i++) {
        if (can_be_granted(i)) {
            grant_to(i, epoch + 1, best);
        }
    }
}

// Until somebody leads in a term above `above` and may serve.
static uint32_t lead(uint64_t above)
{
    if (!c.ops->traits.elects_itself) {
        grant();
    }
    for (int guard = 0; guard < 100; guard++) {
        ck_assert(cl_settle(&c));
        uint64_t term = above + 1;
        uint32_t leader = leader_of(&term);
        if (leader != 0) {
            return leader;
        }
        (void)cl_tick(&c);
    }
    ck_abort_msg("nobody leads");
    return 0;
}

static struct consensus_status status_of(uint32_t i)
{
    struct consensus_status st;
    cl_status(&c, i, &st);
    return st;
}

static void disks(bool is_sync)
{
    for (uint32_t i = 1; i <= c.count; i++) {
        c.nodes[i].is_sync = is_sync;
        if (is_sync && c.nodes[i].r != NULL) {
            cl_disk(&c, i, UINT32_MAX);
        }
    }
}

static void everybody_has(uint64_t index)
{
    for (uint32_t i = 1; i <= c.count; i++) {
        struct consensus_status st = status_of(i);
        ck_assert_uint_eq(st.last, index);
        ck_assert_uint_eq(st.commit, index);
        ck_assert_uint_eq(st.applied, index);
        for (uint64_t at = st.first; at <= index; at++) {
            ck_assert_uint_eq(c.ops->term_at(c.nodes[i].r, at), c.nodes[i].mem.at[at].term);
        }
        ck_assert_uint_eq(c.ops->term_at(c.nodes[i].r, index + 1), 0);
    }
    cl_check_matching(&c);
}

// The others take the node for dead. The node itself is not told, so it goes on as if it led. Voters that can spare
// nobody need not campaign until its node seems to be back.
static uint32_t depose(uint32_t leader)
{
    cut_off = 1u << leader;
    for (uint32_t i = 1; i <= c.count; i++) {
        cl_alive(&c, i, leader, false);
        if (!has_spare()) {
            cl_alive(&c, i, leader, true);
        }
    }
    return lead(status_of(leader).term);
}

// All links come back, and time passes until nobody waits for anything.
static void heal(uint32_t leader)
{
    const uint32_t was_cut_off = cut_off;
    cut_off = loss_percent = 0;
    for (uint32_t i = 1; i <= c.count; i++) {
        if (!c.ops->traits.elects_itself && (was_cut_off >> i & 1) && can_be_granted(i)) {
            grant_to(i, status_of(leader).term, leader);
        }
    }
    for (uint32_t i = 1; i <= c.count; i++) {
        for (uint32_t other = 1; other <= c.count; other++) {
            if (was_cut_off >> other & 1) {
                cl_alive(&c, i, other, true);
            }
            cl_link_reset(&c, i, other);
        }
    }
    ck_assert(cl_settle(&c));
    for (int guard = 0; cl_tick(&c); guard++) {
        ck_assert_int_lt(guard, 100);
        ck_assert(cl_settle(&c));
    }
}

// Returns whether the entries were committed.
static bool commits(uint32_t leader, uint32_t count)
{
    ck_assert_int_eq(cl_propose(&c, leader, count), RC_OK);
    ck_assert(cl_settle(&c));
    return status_of(leader).commit == status_of(leader).last;
}

static enum rc ask_barrier(uint32_t node, uint64_t id)
{
    struct consensus_out out;
    const enum rc rc = c.ops->read_barrier(c.nodes[node].r, id, c.now, &out);
    cl_out(&c, node, &out, NULL);
    return rc;
}

static enum rc change_member(uint32_t leader, enum member_change_kind kind, uint32_t node)
{
    struct consensus_out out;
    const struct member_change change = {.kind = kind, .member = {.replica_id = node, .node_id = node}};
    const enum rc rc = c.ops->change_members(c.nodes[leader].r, &change, c.now, &out);
    cl_out(&c, leader, &out, NULL);
    ck_assert(cl_settle(&c));
    return rc;
}

// A leader has been replaced without knowing it. Then it is asked for a barrier, and gets answers from before that.
static bool deposed_leader_answers_a_barrier(void)
{
    const uint32_t old = lead(0);
    struct cl_packet *late[64];
    uint32_t late_count = 0;
    ck_assert_int_eq(ask_barrier(old, 1), RC_OK);
    for (cl_send(&c, old, 64); c.packets_count > 0;) {
        struct cl_packet *p = cl_packet_take(&c, 0);
        if (p->to_node == old && late_count < 64) {
            late[late_count++] = cl_packet_dup(p);
        }
        cl_deliver(&c, p);
    }
    ck_assert_uint_gt(c.nodes[old].reads_done, 0);
    c.nodes[old].reads_done = 0;
    ck_assert_int_eq(commits(depose(old), 3), has_spare());
    (void)ask_barrier(old, 2);
    ck_assert(cl_settle(&c));
    for (uint32_t i = 0; i < late_count; i++) {
        cl_deliver(&c, late[i]);
    }
    return c.nodes[old].reads_done > 0;
}

// ---- tests -------------------------------------------------------------------------------------------------------

START_TEST(proposals_get_consecutive_indexes_and_are_committed_everywhere)
{
    open_cluster(_i);
    uint32_t leader = lead(0);
    struct consensus_status st = status_of(leader);
    uint64_t last = st.last;
    for (uint32_t k = 1; k <= 20; k++) {
        ck_assert_int_eq(cl_propose(&c, leader, k), RC_OK);  // cl_append checks the indexes.
        last += k;
    }
    ck_assert(cl_settle(&c));
    everybody_has(last);
    for (uint32_t i = 1; i <= c.count; i++) {
        ck_assert_int_eq(cl_propose(&c, i, 1), i == leader ? RC_OK : RC_NOT_LEADER);
    }
    cl_deinit(&c);
}
END_TEST

START_TEST(commit_waits_for_disks_where_the_contract_says_so)
{
    open_cluster(_i);
    uint32_t leader = lead(0);
    uint64_t before = status_of(leader).commit;
    disks(false);
    ck_assert_int_eq(cl_propose(&c, leader, 3), RC_OK);
    ck_assert(cl_settle(&c));
    ck_assert_uint_eq(status_of(leader).durable, before);
    if (c.ops->traits.commit_is_synced) {
        ck_assert_uint_eq(status_of(leader).commit, before);
    }
    disks(true);
    ck_assert(cl_settle(&c));
    everybody_has(before + 3);
    cl_deinit(&c);
}
END_TEST

START_TEST(what_is_committed_survives_every_crash)
{
    open_cluster(_i);
    uint32_t leader = lead(0);
    for (int round = 0; round < 8; round++) {
        uint64_t term = status_of(leader).term;
        ck_assert_int_eq(cl_propose(&c, leader, 5), RC_OK);
        ck_assert(cl_settle(&c));
        uint64_t committed = c.committed.last;
        disks(false);
        ck_assert_int_eq(cl_propose(&c, leader, 3), RC_OK);  // In the middle of these the power goes.
        ck_assert(cl_settle(&c));
        for (uint32_t i = 1; i <= c.count; i++) {
            // Where commit does not mean synced, what was committed in memory may only be lost by losing memory.
            uint32_t kept = c.ops->traits.commit_is_synced ? (uint32_t)round % 3 : c.nodes[i].wal_count;
            cl_crash(&c, i, kept);
        }
        while (c.packets_count > 0) {
            cl_packet_free(cl_packet_take(&c, 0));
        }
        for (uint32_t i = 1; i <= c.count; i++) {
            c.nodes[i].is_sync = true;
            cl_start(&c, i, false);
            struct consensus_status st = status_of(i);
            ck_assert_uint_eq(st.last, c.nodes[i].disk.last);
            ck_assert_uint_eq(st.durable, st.last);
            ck_assert_uint_ge(st.term, term);
        }
        leader = lead(term);
        ck_assert_uint_gt(status_of(leader).term, term);
        ck_assert_uint_gt(status_of(leader).commit, committed);  // All of it and the new term's no-op.
        everybody_has(status_of(leader).last);
    }
    cl_deinit(&c);
}
END_TEST

START_TEST(a_stale_disk_completion_changes_nothing)
{
    open_cluster(_i);
    uint32_t leader = lead(0);
    disks(false);
    ck_assert_int_eq(cl_propose(&c, leader, 4), RC_OK);
    struct consensus_status st = status_of(leader);
    struct consensus_out out;
    c.ops->durable(c.nodes[leader].r, st.log_epoch - 1, st.last, c.now, &out);
    cl_out(&c, leader, &out, NULL);
    ck_assert_uint_eq(status_of(leader).durable, st.durable);
    disks(true);
    ck_assert_uint_eq(status_of(leader).durable, st.last);
    cl_deinit(&c);
}
END_TEST

START_TEST(the_log_goes_on_behind_a_snapshot)
{
    open_cluster(_i);
    uint32_t leader = lead(0);
    uint64_t term = status_of(leader).term;
    ck_assert_int_eq(cl_propose(&c, leader, 30), RC_OK);
    ck_assert(cl_settle(&c));
    uint64_t at = status_of(leader).applied;
    for (uint32_t i = 1; i <= c.count; i++) {
        cl_snapshot(&c, i);
        ck_assert_uint_eq(status_of(i).first, at + 1);
        ck_assert_uint_eq(c.ops->term_at(c.nodes[i].r, at), term);
    }
    ck_assert_int_eq(cl_propose(&c, leader, 5), RC_OK);
    ck_assert(cl_settle(&c));
    for (uint32_t i = 1; i <= c.count; i++) {
        cl_crash(&c, i, 0);
    }
    for (uint32_t i = 1; i <= c.count; i++) {
        cl_start(&c, i, false);
        ck_assert_uint_eq(status_of(i).snapshot, at);
        ck_assert_uint_ge(status_of(i).commit, at);
    }
    leader = lead(term);
    everybody_has(at + 6);
    cl_deinit(&c);
}
END_TEST

START_TEST(a_read_barrier_sees_what_was_committed_before_it)
{
    open_cluster(_i);
    uint32_t leader = lead(0);
    ck_assert_int_eq(cl_propose(&c, leader, 9), RC_OK);
    ck_assert(cl_settle(&c));
    for (uint32_t i = 1; i <= c.count; i++) {
        struct consensus_out out;
        enum rc rc = c.ops->read_barrier(c.nodes[i].r, 40 + i, c.now, &out);
        cl_out(&c, i, &out, NULL);
        ck_assert_int_eq(rc, i == leader ? RC_OK : RC_NOT_LEADER);
    }
    ck_assert(cl_settle(&c));
    ck_assert_uint_eq(c.nodes[leader].reads_done, 1);
    ck_assert_uint_eq(c.nodes[leader].read_index, c.committed.last);
    cl_deinit(&c);
}
END_TEST

START_TEST(an_idle_group_wants_no_timer)
{
    open_cluster(_i);
    uint32_t leader = lead(0);
    ck_assert_int_eq(cl_propose(&c, leader, 2), RC_OK);
    ck_assert(cl_settle(&c));
    for (uint32_t i = 1; i <= c.count; i++) {
        ck_assert_uint_eq(c.ops->deadline(c.nodes[i].r), UINT64_MAX);
    }
    cl_deinit(&c);
}
END_TEST

START_TEST(who_grants_epochs_is_as_the_traits_say)
{
    open_cluster(_i);
    ck_assert_int_eq(c.ops->traits.elects_itself, c.ops->epoch_granted == NULL);
    struct consensus_out out;
    for (uint32_t i = 1; i <= c.count; i++) {
        ck_assert_int_eq(c.ops->transfer(c.nodes[i].r, 1, c.now, &out), RC_NOT_LEADER);
        struct member_change change = {.kind = MEMBER_REMOVE, .member = {.replica_id = 1}};
        ck_assert_int_eq(c.ops->change_members(c.nodes[i].r, &change, c.now, &out), RC_NOT_LEADER);
    }
    cl_deinit(&c);
}
END_TEST

START_TEST(an_engines_quorums_overlap_at_every_size)
{
    const struct quorum *q = runs[_i].ops->quorum;
    for (uint32_t voters = 1; voters <= LIMIT_VOTERS; voters++) {
        ck_assert(quorum_is_available(q, voters, voters));
        ck_assert_uint_gt(q->to_commit(voters) + q->to_elect(voters), voters);
        ck_assert_uint_gt(2 * q->to_elect(voters), voters);
    }
}
END_TEST

// Tries each size of group with each number of voters that the leader reaches. The rest of the program believes the
// quorum, so the engine must neither do with fewer nor need more.
static bool commits_as_its_quorum_says(const struct consensus_ops *ops)
{
    bool agrees = true;
    for (uint32_t voters = 2; voters <= LIMIT_VOTERS; voters++) {
        for (uint32_t present = 1; present <= voters; present++) {
            open_group(ops, voters);
            const uint32_t leader = lead(0);
            for (uint32_t i = present; i < voters; i++) {
                cut_off |= 1u << ((leader - 1 + i) % voters + 1);
            }
            agrees &= commits(leader, 1) == quorum_can_commit(ops->quorum, voters, present);
            cl_deinit(&c);
        }
    }
    return agrees;
}

START_TEST(an_engine_commits_exactly_when_its_quorum_says_so)
{
    ck_assert(commits_as_its_quorum_says(runs[_i].ops));
}
END_TEST

START_TEST(an_engine_that_needs_more_voters_than_it_says_is_found_out)
{
    struct consensus_ops faulty = *consensus_engine("unanimous");
    faulty.quorum = &quorum_of_majorities;
    ck_assert(!commits_as_its_quorum_says(&faulty));
}
END_TEST

// The leader is among the nodes that die.
START_TEST(survivors_get_a_ready_leader_exactly_when_the_quorum_says_so)
{
    for (uint32_t voters = 2; runs[_i].ops->traits.elects_itself && voters <= LIMIT_VOTERS; voters++) {
        for (uint32_t present = 1; present < voters; present++) {
            open_group(runs[_i].ops, voters);
            const uint32_t old = lead(0);
            uint64_t term = status_of(old).term + 1;
            for (uint32_t k = 0; k < voters - present; k++) {
                const uint32_t dead = (old - 1 + k) % voters + 1;
                cut_off |= 1u << dead;
                for (uint32_t i = 1; i <= voters; i++) {
                    cl_alive(&c, i, dead, false);
                }
            }
            for (int ticks = 0; ticks < 50 && cl_tick(&c); ticks++) {
                ck_assert(cl_settle(&c));
            }
            const uint32_t leader = leader_of(&term);
            ck_assert_int_eq(leader != 0 && status_of(leader).is_ready, quorum_is_available(c.ops->quorum, voters, present));
            cl_deinit(&c);
        }
    }
}
END_TEST

START_TEST(a_leader_in_a_minority_commits_nothing_and_gives_up_its_entries)
{
    open_cluster(_i);
    const uint32_t old = lead(0);
    ck_assert(commits(old, 4));
    const uint32_t leader = depose(old);
    ck_assert(!commits(old, 7));
    ck_assert_int_eq(commits(leader, 2), has_spare());
    const uint64_t last = status_of(leader).last;
    heal(leader);
    ck_assert_int_eq(status_of(old).role, ROLE_FOLLOWER);
    ck_assert_uint_gt(c.truncations, 0);
    everybody_has(last);
    cl_deinit(&c);
}
END_TEST

START_TEST(a_follower_that_was_cut_off_catches_up)
{
    open_cluster(_i);
    const uint32_t leader = lead(0), follower = leader % c.count + 1;
    cut_off = 1u << follower;
    ck_assert_int_eq(commits(leader, 200), has_spare());
    ck_assert_uint_lt(status_of(follower).last, status_of(leader).last);
    heal(leader);
    everybody_has(status_of(leader).last);
    cl_deinit(&c);
}
END_TEST

START_TEST(messages_may_be_lost_repeated_and_overtaken)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        open_cluster(_i);
        const uint32_t leader = lead(0);
        dice = seed;
        loss_percent = 25;
        for (int step = 0; step < 300; step++) {
            if (roll(4) == 0) {
                ck_assert_int_eq(cl_propose(&c, leader, 1 + roll(3)), RC_OK);
            } else if (roll(10) == 0) {
                cl_link_reset(&c, leader, 1 + roll(c.count));
            }
            cl_send(&c, leader, 1 + roll(4));
            if (c.packets_count > 0) {
                const uint32_t at = roll(c.packets_count);
                cl_deliver(&c, roll(5) == 0 ? cl_packet_dup(c.packets[at]) : cl_packet_take(&c, at));
            }
        }
        const uint64_t last = status_of(leader).last;
        heal(leader);
        everybody_has(last);
        cl_deinit(&c);
    }
}
END_TEST

START_TEST(a_deposed_leader_answers_no_read_barrier)
{
    open_cluster(_i);
    ck_assert(!deposed_leader_answers_a_barrier());
    cl_deinit(&c);
}
END_TEST

static enum rc read_barrier_alone(struct replica *r, uint64_t id, uint64_t now_ns, struct consensus_out *out)
{
    consensus_out_reset(out);
    out->reads[0].id = id;
    out->reads[0].index = r->commit;
    out->reads_count = 1;
    return RC_OK;
}

START_TEST(an_engine_that_answers_read_barriers_alone_is_found_out)
{
    struct consensus_ops faulty = granted_ops;
    faulty.read_barrier = read_barrier_alone;
    open_group(&granted_ops, 3);
    c.ops = &faulty;
    ck_assert(deposed_leader_answers_a_barrier());
    cl_deinit(&c);
}
END_TEST

START_TEST(leadership_is_handed_over_with_all_entries)
{
    open_cluster(_i);
    const uint32_t old = lead(0), heir = old % c.count + 1;
    const uint64_t term = status_of(old).term;
    ck_assert_int_eq(cl_propose(&c, old, 5), RC_OK);
    const uint64_t last = status_of(old).last;
    struct consensus_out out;
    const enum rc rc = c.ops->transfer(c.nodes[old].r, c.nodes[heir].replica_id, c.now, &out);
    cl_out(&c, old, &out, NULL);
    ck_assert(cl_settle(&c));
    ck_assert_int_eq(rc == RC_OK, c.ops->traits.elects_itself && heir != old);
    for (uint32_t i = 1; !c.ops->traits.elects_itself && i <= c.count; i++) {
        grant_to(i, term + 1, heir);
    }
    ck_assert(cl_settle(&c));
    ck_assert_int_eq(cl_propose(&c, old, 1), heir == old ? RC_OK : RC_NOT_LEADER);
    ck_assert(commits(heir, 1));
    ck_assert_uint_eq(c.committed.at[last].term, term);
    everybody_has(status_of(heir).last);
    cl_deinit(&c);
}
END_TEST

START_TEST(a_new_member_counts_and_a_removed_one_does_not)
{
    open_cluster(_i);
    uint32_t leader = lead(0);
    ck_assert(commits(leader, 10));
    const uint32_t removed = leader % c.count + 1, kept = removed % c.count + 1, added = ++c.count;
    c.nodes[added] = (struct cl_node){.replica_id = added, .is_member = true, .is_sync = true};
    cl_start(&c, added, false);
    if (c.ops->traits.elects_itself) {
        ck_assert_int_eq(change_member(leader, MEMBER_ADD_LEARNER, added), RC_OK);
        ck_assert_int_eq(change_member(leader, MEMBER_PROMOTE, added), RC_OK);
        ck_assert_int_eq(change_member(leader, MEMBER_REMOVE, removed), RC_OK);
    } else {
        members.members[removed - 1] = (struct member){.replica_id = added, .node_id = added, .is_voter = true};
        ck_assert_uint_eq(lead(status_of(leader).term), leader);
    }
    const uint32_t spared = has_spare() ? 1u << kept : 0;
    cut_off = spared | 1u << removed;
    ck_assert(commits(leader, 2));
    ck_assert_uint_eq(status_of(added).last, status_of(leader).last);
    cut_off = spared | 1u << added;
    cl_link_reset(&c, leader, removed);
    ck_assert(!commits(leader, 2));
    cl_deinit(&c);
}
END_TEST

START_TEST(a_single_engine_admits_no_member_and_no_engine_removes_the_last)
{
    open_cluster(_i);
    const uint32_t leader = lead(0);
    ck_assert_int_ne(change_member(leader, MEMBER_REMOVE, leader), RC_OK);
    if (c.ops->traits.is_single) {
        ck_assert_int_eq(change_member(leader, MEMBER_ADD_LEARNER, 2), RC_UNSUPPORTED);
    }
    ck_assert_uint_eq(status_of(leader).config->count, 1);
    ck_assert(commits(leader, 1));
    cl_deinit(&c);
}
END_TEST

// Puts the only replica on another engine, as the host does.
static void take_over(const struct consensus_ops *ops)
{
    const struct consensus_status st = status_of(1);
    const struct term_run run = {.first = 1, .term = st.term};
    const struct replica_start start = {.group = 1, .replica_id = 1, .node_id = 1, .hard_state = c.nodes[1].hard,
                                        .last = st.last, .commit = st.commit, .runs = &run, .runs_count = 1,
                                        .config = c.initial, .now_ns = c.now, .predecessor = &st};
    struct replica *successor = ops->create(&start);
    c.ops->destroy(c.nodes[1].r);
    c.nodes[1].r = successor;
    c.ops = ops;
    cl_check_node(&c, 1);
}

START_TEST(an_engine_that_takes_over_keeps_the_term_and_what_is_on_its_way_to_the_disk)
{
    for (int from = replicated_runs; from < runs_count; from++) {
        const struct consensus_ops *successor = runs[_i].ops;
        open_cluster(from);
        if (successor->traits.takes_over && c.ops->traits.takes_over) {
            const struct consensus_status before = status_of(lead(0));
            disks(false);
            ck_assert(!commits(1, 3));
            take_over(successor);
            ck_assert(status_of(1).is_ready && status_of(1).term == before.term);
            ck_assert(!commits(1, 2));
            ck_assert_uint_eq(status_of(1).commit, before.commit);
            disks(true);
            everybody_has(before.last + 5);
        }
        cl_deinit(&c);
    }
}
END_TEST

int main(void)
{
    add_runs(3);
    replicated_runs = runs_count;
    add_runs(1);
    Suite *suite = suite_create("engine conformance");
    TCase *tc = tcase_create("every engine");
    tcase_set_timeout(tc, 60);
    tcase_add_loop_test(tc, proposals_get_consecutive_indexes_and_are_committed_everywhere, 0, runs_count);
    tcase_add_loop_test(tc, commit_waits_for_disks_where_the_contract_says_so, 0, runs_count);
    tcase_add_loop_test(tc, what_is_committed_survives_every_crash, 0, runs_count);
    tcase_add_loop_test(tc, a_stale_disk_completion_changes_nothing, 0, runs_count);
    tcase_add_loop_test(tc, the_log_goes_on_behind_a_snapshot, 0, runs_count);
    tcase_add_loop_test(tc, a_read_barrier_sees_what_was_committed_before_it, 0, runs_count);
    tcase_add_loop_test(tc, an_idle_group_wants_no_timer, 0, runs_count);
    tcase_add_loop_test(tc, who_grants_epochs_is_as_the_traits_say, 0, runs_count);
    tcase_add_loop_test(tc, an_engines_quorums_overlap_at_every_size, replicated_runs, runs_count);
    tcase_add_loop_test(tc, an_engine_commits_exactly_when_its_quorum_says_so, 0, replicated_runs);
    tcase_add_test(tc, an_engine_that_needs_more_voters_than_it_says_is_found_out);
    tcase_add_loop_test(tc, survivors_get_a_ready_leader_exactly_when_the_quorum_says_so, 0, replicated_runs);
    tcase_add_loop_test(tc, a_leader_in_a_minority_commits_nothing_and_gives_up_its_entries, 0, replicated_runs);
    tcase_add_loop_test(tc, a_follower_that_was_cut_off_catches_up, 0, replicated_runs);
    tcase_add_loop_test(tc, messages_may_be_lost_repeated_and_overtaken, 0, replicated_runs);
    tcase_add_loop_test(tc, a_deposed_leader_answers_no_read_barrier, 0, replicated_runs);
    tcase_add_test(tc, an_engine_that_answers_read_barriers_alone_is_found_out);
    tcase_add_loop_test(tc, leadership_is_handed_over_with_all_entries, 0, runs_count);
    tcase_add_loop_test(tc, a_new_member_counts_and_a_removed_one_does_not, 0, replicated_runs);
    tcase_add_loop_test(tc, a_single_engine_admits_no_member_and_no_engine_removes_the_last, replicated_runs, runs_count);
    tcase_add_loop_test(tc, an_engine_that_takes_over_keeps_the_term_and_what_is_on_its_way_to_the_disk,
                        replicated_runs, runs_count);
    suite_add_tcase(suite, tc);
    SRunner *runner = srunner_create(suite);
    srunner_run_all(runner, CK_NORMAL);
    int failed = srunner_ntests_failed(runner);
    srunner_free(runner);
    return failed == 0 ? EXIT_SUCCESS : EXIT_FAILURE;
}
