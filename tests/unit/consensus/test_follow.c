// SPDX-License-Identifier: Apache-2.0
// links: consensus consensus/raft consensus/solo node/base
// What the conformance suite does not cover of the follow engine, and the rule that chooses its leaders.
#include "consensus/follow/follow.h"
#include "consensus/leader_choice.h"
#include "tests/unit/suite.h"

static const struct config THREE = {.count = 3, .members = {{1, 1, true}, {2, 2, true}, {3, 3, true}}};
static struct consensus_out out;

// Replica 1, with entries 1 to 5 of epoch 1 and 6 to 8 of epoch 2, in epoch 4.
static struct replica *create(uint64_t leader, const struct config *config)
{
    const struct term_run runs[] = {{1, 1}, {6, 2}};
    struct replica *r = follow_ops.create(&(struct replica_start){
        .replica_id = 1, .last = 8, .runs = runs, .runs_count = 2, .config = *config});
    follow_ops.epoch_granted(r, 4, leader, config, 0, &out);
    return r;
}

static struct consensus_status status_of(const struct replica *r)
{
    struct consensus_status status;
    follow_ops.check(r);
    follow_ops.status(r, &status);
    return status;
}

static void append(struct replica *r, uint64_t epoch, uint64_t index, uint64_t index_epoch,
                   uint64_t entry_epoch)
{
    const struct consensus_msg m = {.type = MSG_APPEND,
                                    .from = 2,
                                    .to = 1,
                                    .term = epoch,
                                    .index = index,
                                    .index_term = index_epoch,
                                    .commit = 20,
                                    .hint_index = 7,
                                    .count = 1,
                                    .runs_count = 1,
                                    .runs = {{index + 1, entry_epoch}}};
    follow_ops.step(r, &m, 0, &out);
}

static void acknowledge(struct replica *r, uint64_t from, uint64_t index)
{
    const struct consensus_msg m = {
        .type = MSG_APPEND_REPLY, .from = from, .to = 1, .term = 4, .index = index, .acked = index};
    follow_ops.step(r, &m, 0, &out);
}

START_TEST(a_diverged_tail_is_cut_and_acknowledged_only_once_it_is_stored_again)
{
    struct replica *r = create(2, &THREE);
    append(r, 4, 5, 1, 3);
    ck_assert_uint_eq(out.truncate_from, 6);
    ck_assert_uint_eq(out.msgs[0].msg.acked, 5);
    ck_assert_uint_eq(status_of(r).commit, 6);
    append(r, 4, 6, 3, 4);
    ck_assert(!follow_ops.has_caught_up(r));
    follow_ops.durable(r, status_of(r).log_epoch, 7, 0, &out);
    ck_assert_uint_eq(out.msgs[0].msg.acked, 7);
    ck_assert(follow_ops.has_caught_up(r));
    follow_ops.destroy(r);
}
END_TEST

START_TEST(a_rejection_skips_the_epochs_that_the_leader_cannot_have)
{
    struct replica *r = create(2, &THREE);
    append(r, 4, 8, 1, 1);
    ck_assert(out.msgs[0].msg.is_rejected);
    ck_assert_uint_eq(out.msgs[0].msg.hint_index, 5);
    ck_assert_uint_eq(status_of(r).last, 8);
    follow_ops.destroy(r);
}
END_TEST

START_TEST(a_fenced_replica_takes_nothing)
{
    struct replica *r = create(2, &THREE);
    follow_ops.epoch_granted(r, 5, 0, &THREE, 0, &out);
    for (uint64_t epoch = 4; epoch <= 5; epoch++) {
        append(r, epoch, 8, 2, epoch);
        ck_assert_uint_eq(out.accept_from + out.msgs_count, 0);
    }
    follow_ops.epoch_granted(r, 5, 2, &THREE, 0, &out);
    append(r, 5, 8, 2, 5);
    ck_assert_uint_eq(out.accept_from, 9);
    follow_ops.destroy(r);
}
END_TEST

START_TEST(older_entries_commit_only_with_one_of_this_epoch_on_a_majority_of_voters)
{
    struct config config = THREE;
    config.members[config.count++] = (struct member){4, 4, false};
    struct replica *r = create(1, &config);
    follow_ops.durable(r, status_of(r).log_epoch, 9, 0, &out);
    acknowledge(r, 2, 8);
    acknowledge(r, 4, 9);
    ck_assert_uint_eq(status_of(r).commit, 0);
    acknowledge(r, 2, 9);
    ck_assert_uint_eq(status_of(r).commit, 9);
    follow_ops.destroy(r);
}
END_TEST

START_TEST(a_replica_never_leads_an_epoch_of_which_it_has_entries)
{
    const struct term_run run = {1, 4};
    struct replica *r = follow_ops.create(&(struct replica_start){.replica_id = 1,
                                                                  .hard_state = {.term = 4},
                                                                  .last = 3,
                                                                  .runs = &run,
                                                                  .runs_count = 1,
                                                                  .config = THREE});
    follow_ops.epoch_granted(r, 4, 1, &THREE, 0, &out);
    ck_assert_int_eq(status_of(r).role, ROLE_FOLLOWER);
    follow_ops.destroy(r);
}
END_TEST

#define WHOLE(epoch, index) {VOTER_COMPLETE, epoch, index, 1}
#define TORN(epoch, index) {VOTER_INCOMPLETE, epoch, index, 1}
#define SILENT {VOTER_SILENT, 0, 0, 1}
#define GONE {VOTER_GONE, 0, 0, 1}

// The first voter is the one that is judged.
static const struct {
    struct voter_report voters[3];
    enum choice_risk risk;
    enum voter_verdict verdict;
} elections[] = {
    {{WHOLE(1, 9), SILENT, SILENT}, CHOICE_RISK_ANY, VOTER_WAIT},
    {{WHOLE(1, 9), WHOLE(1, 8), SILENT}, CHOICE_RISK_NONE, VOTER_SHOULD_LEAD},
    {{WHOLE(1, 9), WHOLE(2, 3), SILENT}, CHOICE_RISK_ANY, VOTER_WAIT},
    {{WHOLE(1, 9), WHOLE(1, 8), WHOLE(1, 10)}, CHOICE_RISK_NONE, VOTER_MAY_LEAD},
    {{WHOLE(1, 9), {VOTER_COMPLETE, 1, 9, 0}, SILENT}, CHOICE_RISK_NONE, VOTER_MAY_LEAD},
    {{WHOLE(1, 9), TORN(1, 8), SILENT}, CHOICE_RISK_POWER_LOSS, VOTER_WAIT},
    {{WHOLE(1, 9), TORN(1, 8), SILENT}, CHOICE_RISK_ANY, VOTER_SHOULD_LEAD},
    {{WHOLE(1, 9), TORN(1, 8), TORN(1, 2)}, CHOICE_RISK_NONE, VOTER_SHOULD_LEAD},
    {{TORN(1, 9), TORN(1, 8), SILENT}, CHOICE_RISK_POWER_LOSS, VOTER_SHOULD_LEAD},
    {{TORN(1, 9), TORN(1, 8), SILENT}, CHOICE_RISK_NONE, VOTER_WAIT},
    {{TORN(0, 0), TORN(0, 0), SILENT}, CHOICE_RISK_POWER_LOSS, VOTER_WAIT},
    {{WHOLE(1, 9), GONE, SILENT}, CHOICE_RISK_POWER_LOSS, VOTER_WAIT},
    {{WHOLE(1, 9), GONE, GONE}, CHOICE_RISK_NONE, VOTER_SHOULD_LEAD},
};

START_TEST(a_voter_leads_only_with_proof_or_when_nobody_is_left_to_wait_for)
{
    ck_assert_int_eq(leader_choice_judge(follow_ops.quorum, elections[_i].voters, 3, 0, elections[_i].risk),
                     elections[_i].verdict);
}
END_TEST

int main(void)
{
    TCase *tc = tcase_create("follow");
    tcase_add_test(tc, a_diverged_tail_is_cut_and_acknowledged_only_once_it_is_stored_again);
    tcase_add_test(tc, a_rejection_skips_the_epochs_that_the_leader_cannot_have);
    tcase_add_test(tc, a_fenced_replica_takes_nothing);
    tcase_add_test(tc, older_entries_commit_only_with_one_of_this_epoch_on_a_majority_of_voters);
    tcase_add_test(tc, a_replica_never_leads_an_epoch_of_which_it_has_entries);
    tcase_add_loop_test(tc, a_voter_leads_only_with_proof_or_when_nobody_is_left_to_wait_for, 0,
                        sizeof(elections) / sizeof(elections[0]));
    return suite_run("follow", tc);
}
