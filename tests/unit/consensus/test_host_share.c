// SPDX-License-Identifier: Apache-2.0
// A quiet group beside a flood or a catch-up. All times are simulated, and the disks take time for each byte.
// clang-format off
// links: node/base proto gen consensus consensus/raft consensus/solo consensus/wal consensus/store consensus/host tests/sim
// clang-format on
#include "tests/unit/suite.h"
// The fixture has a global whose name suite.h uses.
#include "consensus/host/host_core.h"
#include "consensus/host/host_share.h"
#include "node/base/minmax.h"
#include "tests/unit/consensus/host_fixture.h"

enum { QUIET = 2, BODY = 8000, UNCONFIRMED = 256, NS_PER_BYTE = 100, WAITS_MAX = 1000 };

// ---- Fixture ----

// The groups before `floods` are flooded. QUIET gets one publish at a time, at any point of a batch.
static struct load {
    uint32_t floods;
    bool has_quiet, ignores_share;
    uint64_t asked_at, next_at;
    uint64_t published_at;  // By a flood.
    uint64_t waits[WAITS_MAX];
    uint32_t waits_count;
    uint32_t refusals;
} load;

static uint32_t home(uint32_t slot)
{
    return s->groups[slot].initial.members[0].node_id;
}

static uint64_t unapplied(uint32_t slot)
{
    const struct consensus_status st = status(home(slot), slot);
    return st.last - st.applied;
}

static void flood(struct sim_node *n, uint32_t slot)
{
    while (unapplied(slot) < UNCONFIRMED) {
        if (!load.ignores_share && group_has_used_share(n->groups[slot])) {
            load.refusals++;
            return;
        }
        ck_assert_int_eq(propose(n->id, slot, BODY), RC_OK);
        load.published_at = s->now;
    }
}

static uint64_t publish(struct sim *world, struct sim_node *n)
{
    if (n->id <= load.floods) {
        flood(n, n->id - 1);
    }
    if (!load.has_quiet || n->id != home(QUIET) || unapplied(QUIET) > 0) {
        return UINT64_MAX;
    }
    if (load.asked_at != 0) {
        ck_assert_uint_lt(load.waits_count, WAITS_MAX);
        load.waits[load.waits_count++] = s->now - load.asked_at;
        load.asked_at = 0;
        load.next_at = s->now + sim_range(s, SIM_MS, 50 * SIM_MS);
    }
    if (s->now < load.next_at) {
        return load.next_at;
    }
    ck_assert_int_eq(propose(n->id, QUIET, 100), RC_OK);
    load.asked_at = s->now;
    return UINT64_MAX;
}

static struct fsm_ops fsm;

static void set_up(void)
{
    static struct sim_app app;
    setup();
    fsm = counter_fsm;
    app = counter_app;
    app.fsm = &fsm;
    app.after_turn = publish;
    s->app = &app;
    s->wal_file_bytes = 8 << 20;
    s->memtable_bytes = 32 << 20;
    s->removal_piece = s->segment_reach = s->harvest_groups = 0;
    // A volume with syncs of 2 ms and 125 MB/s, slowed down 12.5 times so that a second takes fewer bytes.
    s->faults.disk_delay_min = 25 * SIM_MS;
    s->faults.wal_ns_per_byte = NS_PER_BYTE;
    load = (struct load){0};
}

static void tear_down(void)
{
    load = (struct load){0};
    run_ms(5000);  // What is under way must end, or it counts as a leak.
    teardown();
}

// ---- Helpers ----

static int compare_waits(const void *a, const void *b)
{
    const uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

struct figures {
    uint64_t median_ns;       // Of the quiet group's commits.
    uint64_t percent[QUIET];  // What each flood got of the disk's bandwidth.
};

static struct figures measure(uint64_t ms)
{
    const uint64_t before[QUIET] = {machine(1, 0)->bytes, machine(2, 1)->bytes};
    load.waits_count = load.refusals = 0;
    for (uint32_t i = 0; i < 3; i++) {
        sim_node_wake(&s->nodes[i], 0);
    }
    run_ms(ms);
    ck_assert(!load.has_quiet || load.waits_count > 0);
    qsort(load.waits, load.waits_count, sizeof(load.waits[0]), compare_waits);
    struct figures f = {.median_ns = load.waits[load.waits_count / 2]};
    for (uint32_t slot = 0; slot < QUIET; slot++) {
        f.percent[slot] = (machine(slot + 1, slot)->bytes - before[slot]) * NS_PER_BYTE * 100 / (ms * SIM_MS);
    }
    return f;
}

static uint64_t most_in_flight_to_node_3(uint64_t ms)
{
    const struct peer *p = host_peer(s->nodes[0].host, 3);
    uint64_t most = 0;
    for (const uint64_t end = s->now + ms * SIM_MS; s->now < end && sim_step(s);) {
        most = max_u64(most, p->sent - p->echoed);
    }
    return most;
}

// ---- Tests ----

enum {
    SAME_LEADER,
    OTHER_LEADER,
    QUIET_UNREPLICATED,
    FLOOD_UNREPLICATED,
    DISTANT_NODES,
    TWO_FLOODS,
    SETTINGS
};

START_TEST(a_quiet_group_commits_soon_beside_a_flood_that_still_moves)
{
    if (_i == SAME_LEADER || _i == DISTANT_NODES) {
        s->groups[QUIET].initial = s->groups[0].initial;
    }
    if (_i == QUIET_UNREPLICATED) {
        s->groups[QUIET].initial.count = 1;
    }
    if (_i == FLOOD_UNREPLICATED) {
        s->groups[0].initial.count = 1;
        s->groups[QUIET].initial.count = 2;  // Its majority needs the flood's node.
    }
    if (_i == DISTANT_NODES) {
        s->faults.net_delay_min = 15 * SIM_MS;
    }
    start();
    load.has_quiet = true;
    const uint64_t alone_ns = measure(500).median_ns;
    load.floods = _i == TWO_FLOODS ? 2 : 1;
    load.ignores_share = true;
    const uint64_t unshared_ns = measure(1000).median_ns;
    load.ignores_share = false;
    measure(3000);
    const struct figures f = measure(4000);
    ck_assert_uint_gt(unshared_ns, (2 + load.floods) * alone_ns);
    ck_assert_uint_le(f.median_ns, (2 + load.floods) * alone_ns);
    for (uint32_t slot = 0; slot < load.floods; slot++) {
        ck_assert_uint_ge(f.percent[slot], 10);
    }
    ck_assert_uint_ge(f.percent[0] + f.percent[1], 30);
}
END_TEST

START_TEST(floods_are_held_back_only_while_a_quiet_group_has_publishes)
{
    start();
    load.floods = (uint32_t)_i;
    ck_assert_int_eq(propose(1, 0, BODY), RC_OK);  // A flood begins like a quiet group.
    measure(1500);
    ck_assert_uint_eq(load.refusals, 0);
    load.has_quiet = true;
    measure(1500);
    ck_assert_uint_gt(load.refusals, 0);
    load.has_quiet = false;
    measure(1300);
    measure(500);
    ck_assert_uint_eq(load.refusals, 0);
}
END_TEST

START_TEST(a_longer_delay_or_no_window_favours_the_flood)
{
    start();
    load = (struct load){.floods = 1, .has_quiet = true};
    measure(1500);
    const struct figures usual = measure(2000);
    host_set_flood_delay(s->nodes[0].host, 400);
    measure(2000);
    const struct figures longer = measure(2000);
    ck_assert_uint_gt(load.refusals, 0);
    ck_assert_uint_gt(longer.percent[0], usual.percent[0] * 5 / 4);
    ck_assert_uint_gt(longer.median_ns, usual.median_ns);
    host_set_flood_delay(s->nodes[0].host, 0);
    measure(500);
    const struct figures off = measure(1000);
    ck_assert_uint_eq(load.refusals, 0);
    ck_assert_uint_gt(off.percent[0], usual.percent[0] * 5 / 4);
}
END_TEST

START_TEST(other_commands_that_fill_the_window_do_not_stop_the_publishes)
{
    static const uint8_t SETTLES[16 << 10];
    const struct glog_part part = {SETTLES, sizeof(SETTLES)};
    start();
    load = (struct load){.floods = 1, .has_quiet = true};
    for (int i = 0; i < 800; i++) {
        uint64_t index, term;
        ck_assert_int_eq(group_propose(s->nodes[0].groups[0], &part, 1, true, &index, &term), RC_OK);
        sim_node_wake(&s->nodes[0], 0);
        run_ms(4);
        ck_assert(i == 0 || s->now < load.published_at + 700 * SIM_MS);
    }
    ck_assert_uint_gt(load.refusals, 0);
}
END_TEST

// Node 1 leads both flooded groups, which wait in line.
static void flood_in_turn(void *ctx, uint64_t group)
{
    const uint32_t slot = group == s->groups[0].id ? 0 : 1;
    struct group *g = s->nodes[0].groups[slot];
    group_note_flood(g);
    flood(&s->nodes[0], slot);
    group_await_share(g);
}

static uint64_t publish_in_turn(struct sim *world, struct sim_node *n)
{
    if (n->id == 1 && load.has_quiet) {
        host_share_serve(n->host, flood_in_turn, NULL);
        flood_in_turn(NULL, s->groups[0].id);
        flood_in_turn(NULL, s->groups[1].id);
    }
    return publish(world, n);
}

START_TEST(the_groups_of_a_flood_take_turns_and_one_that_cannot_commit_stops_no_other)
{
    static struct sim_app app;
    app = *s->app;
    app.after_turn = publish_in_turn;
    s->app = &app;
    s->groups[1].initial = s->groups[0].initial;
    start();
    load.has_quiet = true;
    measure(3000);
    const struct figures both = measure(2000);
    ck_assert_uint_gt(load.refusals, 0);
    ck_assert_uint_ge(both.percent[0], 10);
    ck_assert_uint_ge(both.percent[1], 10);
    for (uint32_t i = 1; i < 3; i++) {
        host_group_remove(s->nodes[i].groups[1], false);
        s->nodes[i].groups[1] = NULL;
    }
    run_ms(1000);
    const uint64_t before = machine(1, 0)->bytes;
    run_ms(1000);
    ck_assert_uint_ge((machine(1, 0)->bytes - before) * NS_PER_BYTE * 100 / SIM_S, 10);
}
END_TEST

START_TEST(a_member_that_catches_up_from_memory_gets_half_a_batch_at_a_time)
{
    fsm.snapshot_begin = NULL;
    s->wal_file_bytes = 32 << 20;
    s->groups[QUIET].initial = s->groups[0].initial;
    start();
    crash(3);
    load = (struct load){.floods = 1, .has_quiet = true, .ignores_share = true};
    measure(1200);
    load.floods = 0;
    measure(500);
    ck_assert_uint_gt(machine(1, 0)->bytes, LIMIT_PEER_IN_FLIGHT_BYTES);
    restart(3);
    ck_assert_uint_le(most_in_flight_to_node_3(3000), LIMIT_WAL_BATCH_BYTES / 2 + (64 << 10));
    ck_assert_uint_eq(metrics(1).cold_reads, 0);
    ck_assert_uint_eq(machine(3, 0)->chain, machine(1, 0)->chain);
}
END_TEST

START_TEST(a_burst_leaves_room_in_the_window_of_a_peer)
{
    s->groups[QUIET].initial = s->groups[0].initial;
    start();
    load.has_quiet = true;
    measure(100);
    for (int i = 0; i < (10 << 20) / BODY; i++) {
        ck_assert_int_eq(propose(1, 0, BODY), RC_OK);
    }
    ck_assert_uint_lt(most_in_flight_to_node_3(500), LIMIT_PEER_IN_FLIGHT_BYTES - (1 << 20));
    run_ms(2000);
    ck_assert_uint_eq(machine(3, 0)->entries, (10 << 20) / BODY);
}
END_TEST

START_TEST(a_turn_applies_a_bounded_part_of_a_burst)
{
    enum { COUNT = 5 * HOST_APPLY_TURN };
    start();
    load.has_quiet = true;
    measure(100);
    for (int i = 0; i < COUNT; i++) {
        ck_assert_int_eq(propose(1, 0, 8), RC_OK);
    }
    for (uint64_t applied = 0; applied < COUNT; applied = machine(1, 0)->entries) {
        ck_assert(sim_step(s));
        ck_assert_uint_le(machine(1, 0)->entries - applied, HOST_APPLY_TURN);
    }
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("host");
    tcase_add_checked_fixture(t, set_up, tear_down);
    tcase_set_timeout(t, 120);
    tcase_add_loop_test(t, a_quiet_group_commits_soon_beside_a_flood_that_still_moves, 0, SETTINGS);
    tcase_add_loop_test(t, floods_are_held_back_only_while_a_quiet_group_has_publishes, 1, 3);
    tcase_add_test(t, a_longer_delay_or_no_window_favours_the_flood);
    tcase_add_test(t, other_commands_that_fill_the_window_do_not_stop_the_publishes);
    tcase_add_test(t, the_groups_of_a_flood_take_turns_and_one_that_cannot_commit_stops_no_other);
    tcase_add_test(t, a_member_that_catches_up_from_memory_gets_half_a_batch_at_a_time);
    tcase_add_test(t, a_burst_leaves_room_in_the_window_of_a_peer);
    tcase_add_test(t, a_turn_applies_a_bounded_part_of_a_burst);
    return suite_run("host, shares", t);
}
