// SPDX-License-Identifier: Apache-2.0
// links: world
// What following costs, and what a standby does when its link or its primary fails.
#include "node/mgmt/backup/backup_batch.h"
#include "tests/unit/node/standby/sites_fixture.h"

#define QUORUM "x-queue-type=quorum "
#define CLASSIC "x-queue-type=classic "

static void begin_with(uint32_t primary_nodes, uint32_t standby_nodes)
{
    sites_begin((struct sites_setup){.primary_nodes = primary_nodes, .standby_nodes = standby_nodes});
}

static void acknowledge_all(struct plain_client *c, uint32_t from)
{
    for (uint32_t n = from; n < plain_count(c); n++) {
        plain_ack(c, plain_at(c, n).tag);
    }
}

// ---- cost ----

START_TEST(idle_queues_cost_no_bytes_and_no_entries)
{
    enum { QUEUES = 150, ROUNDS = 10 };
    static const char *const TYPES[] = {QUORUM, CLASSIC, CLASSIC "x-queue-sync=interval"};
    begin_with(3, 1);
    follow();
    uint64_t bytes[2], commits[2];
    for (int has_queues = 0; has_queues <= 1; has_queues++) {
        struct plain_client *c = client_at(PRIMARY);
        for (int i = 0; i < has_queues * QUEUES; i++) {
            char name[16];
            snprintf(name, sizeof(name), "q%d", i);
            plain_declare(c, name, TYPES[i % 3]);
            plain_publish(c, name, (struct plain_message){0});
        }
        AWAIT(c->unconfirmed == 0);
        plain_close(c);
        wait_ms(15000);  // Until its sessions with the queues have ended.
        const struct sim_counters *counters = &world_sim(fixture.world)->counters;
        const uint64_t bytes_before = bytes_sent(), commits_before = counters->commits;
        wait_ms(ROUNDS * 1000);
        bytes[has_queues] = bytes_sent() - bytes_before;
        commits[has_queues] = counters->commits - commits_before;
    }
    ck_assert_uint_lt(bytes[1], bytes[0] + QUEUES);
    ck_assert_uint_lt(commits[1], commits[0] + ROUNDS);
    sites_end();
}
END_TEST

START_TEST(what_passes_while_the_link_is_cut_is_freed_and_never_sent)
{
    enum { BODY_BYTES = 500000, AT_ONCE = 10, COUNT = 2000 };
    begin_with(1, 1);
    struct plain_client *c = fill("q", QUORUM, 0);
    follow();
    plain_consume(c, "q", AT_ONCE, -1);
    // The link is cut in the middle of a round, while the primary holds a cut for it.
    wait_ms(300);
    const uint64_t before = bytes_sent();
    AWAIT(bytes_sent() > before);
    world_cut_sites(fixture.world, true);
    for (uint32_t n = 0; n < COUNT; n += AT_ONCE) {
        publish(c, "q", (struct plain_message){.bytes = BODY_BYTES}, AT_ONCE);
        AWAIT(plain_count(c) == n + AT_ONCE);
        acknowledge_all(c, n);
    }
    AWAIT(world_disk_bytes(fixture.world, PRIMARY) < COUNT * BODY_BYTES / 40);
    publish(c, "q", (struct plain_message){0}, 1);
    world_cut_sites(fixture.world, false);
    await_rounds();
    ck_assert_int_eq(figure(STANDBY, "q", "messages"), 1);
    ck_assert_uint_lt(bytes_sent() - before, (AT_ONCE + 1) * BODY_BYTES);
    sites_end();
}
END_TEST

START_TEST(a_new_leader_sends_ids_and_no_bodies)
{
    enum { COUNT = 3000, BODY_BYTES = 1000 };
    begin_with(3, 1);
    publish(fill("q", QUORUM, 0), "q", (struct plain_message){.bytes = BODY_BYTES}, COUNT);
    follow();
    struct plain_client *c = hold(PRIMARY, "q", COUNT);
    world_cut_sites(fixture.world, true);
    for (uint32_t n = 0; n < COUNT; n += 3) {
        plain_ack(c, plain_at(c, n).tag);
    }
    AWAIT(figure(PRIMARY, "q", "messages") == COUNT / 3 * 2);
    RUN(PRIMARY, "transfer_leadership", "q", "n2@n2");
    const uint64_t before = bytes_sent();
    world_cut_sites(fixture.world, false);
    await_rounds();
    ck_assert_uint_lt(bytes_sent() - before, 10 * COUNT);
    force();
    c = drain(STANDBY, "q");
    ck_assert_uint_eq(plain_count(c), COUNT / 3 * 2);
    for (uint32_t n = 0; n < plain_count(c); n++) {
        ck_assert_uint_eq(plain_at(c, n).number, n + n / 2 + 1);
    }
    sites_end();
}
END_TEST

// The backlog is read from disk, and is more than one command can remove or report.
START_TEST(a_deep_backlog_is_copied_and_purged)
{
    enum { COUNT = 70000 };
    begin_with(1, 1);
    struct plain_client *c = fill("q", QUORUM "x-deduplication-window=600000", COUNT);
    follow();
    ck_assert_int_eq(figure(STANDBY, "q", "messages"), COUNT);
    RUN(STANDBY, "force_checkpoint");
    wait_ms(1000);
    inject(WORLD_POWER_CUT, STANDBY, 100);
    RUN(PRIMARY, "purge_queue", "q");
    publish(c, "q", (struct plain_message){.number = COUNT}, 1);
    AWAIT(figure(STANDBY, "q", "messages") == 1);
    force();
    publish(client_at(STANDBY), "q", (struct plain_message){.number = COUNT - 8}, 10);
    ck_assert_int_eq(figure(STANDBY, "q", "messages"), 2);
    sites_end();
}
END_TEST

START_TEST(more_changes_than_a_leader_can_note_are_followed)
{
    enum { COUNT = 135000 };  // Each of four workers has room for 2^18 arrivals and departures.
    sites_begin((struct sites_setup){1, 1, .config = "warren.workers = 4"});
    struct plain_client *c = fill("q", QUORUM "x-max-length=3", 3);
    hold(PRIMARY, "q", 1);
    follow();
    world_cut_sites(fixture.world, true);
    publish(c, "q", (struct plain_message){.number = 3}, COUNT);
    world_cut_sites(fixture.world, false);
    await_rounds();
    force();
    c = drain(STANDBY, "q");
    ck_assert_uint_eq(plain_count(c), 4);
    ck_assert_uint_eq(plain_at(c, 0).number, 0);
    ck_assert_uint_eq(plain_at(c, 1).number, COUNT);
    sites_end();
}
END_TEST

START_TEST(a_first_copy_completes_while_its_messages_leave)
{
    enum { COUNT = 300, BODY_BYTES = 100000 };
    begin_with(1, 1);
    world_set_site_link(fixture.world, (struct world_link){20000000, 50 * SIM_MS, 20 * SIM_MS, 0});
    publish(fill("q", CLASSIC, 0), "q", (struct plain_message){.bytes = BODY_BYTES}, COUNT);
    start_standby_of("/", "guest");
    AWAIT(figure(STANDBY, "q", "messages") > 0);
    RUN(PRIMARY, "purge_queue", "q");
    publish(fill("other", CLASSIC "x-max-length=1", 0), "other", (struct plain_message){.bytes = BODY_BYTES},
            COUNT);
    ck_assert_int_lt(figure(STANDBY, "q", "messages"), COUNT / 2);
    await_rounds();
    ck_assert_int_eq(figure(STANDBY, "q", "messages_stored"), COUNT);
    ck_assert_int_eq(figure(STANDBY, "q", "messages"), 0);
    // With or without a standby, some of the space is freed only when the WAL begins its next file.
    publish(client_at(PRIMARY), "other", (struct plain_message){.bytes = BODY_BYTES}, 12);
    AWAIT(world_disk_bytes(fixture.world, PRIMARY) < COUNT * BODY_BYTES * 2 / 3);
    sites_end();
}
END_TEST

START_TEST(only_what_would_survive_a_restart_is_copied)
{
    begin_with(3, 1);
    struct plain_client *c = fill("single", CLASSIC, 1);
    fill("replicated", CLASSIC "x-consensus-engine=raft", 1);
    for (int i = 0; i < 2; i++) {
        publish(c, "single", (struct plain_message){.is_transient = true}, 1);
        publish(c, "replicated", (struct plain_message){.is_transient = true}, 1);
        follow();
        await_rounds();
    }
    RUN(STANDBY, "promote_standby", "--force", "--dry-run");
    ck_assert_ptr_nonnull(strstr(last_answer(), "2 transient"));
    inject(WORLD_POWER_CUT, STANDBY, 100);
    AWAIT(figure(STANDBY, "single", "messages") == 1);
    AWAIT(figure(STANDBY, "replicated", "messages") == 3);
    AWAIT(TRY_RUN(STANDBY, "promote_standby"));
    ck_assert_int_eq(figure(STANDBY, "single", "messages"), 3);
    sites_end();
}
END_TEST

START_TEST(a_message_is_not_copied_before_its_sync)
{
    begin_with(3, 1);
    struct plain_client *c = client_at(3);
    plain_declare(c, "q", CLASSIC "x-queue-sync=interval");
    publish(c, "q", (struct plain_message){0}, 1);
    follow();
    inject(WORLD_DISK_STALL, 3, 4000);
    publish(c, "q", (struct plain_message){0}, 5);
    wait_ms(3500);
    ck_assert_int_eq(figure(STANDBY, "q", "messages"), 1);
    AWAIT(figure(STANDBY, "q", "messages") == 6);
    sites_end();
}
END_TEST

START_TEST(eight_standbys_and_a_backup_all_proceed)
{
    enum { VHOSTS = 8 };
    begin_with(_i ? 3 : 1, _i ? 3 : 1);
    fill("saved", QUORUM, 3);
    json_t *cut = world_request("backup_cut", NULL);
    json_object_set_new(cut, "format", json_integer(BACKUP_VERSION));
    ck_assert_msg(ask(PRIMARY, cut), "%s", last_answer());
    json_t *renewal = world_request("local_backup_cut", "renew", NULL);
    json_object_set(renewal, "cut", json_object_get(answer, "cut"));
    char options[VHOSTS][16];
    for (uint32_t i = 0; i < VHOSTS; i++) {
        snprintf(options[i], sizeof(options[i]), "--vhost=v%u", i);
        const char *vhost = strchr(options[i], '=') + 1;
        RUN(PRIMARY, "add_vhost", vhost);
        RUN(PRIMARY, "set_permissions", options[i], "guest", ".*", ".*", ".*");
        start_standby_of(vhost, "guest");
        struct plain_client *c = client_in(PRIMARY, vhost);
        plain_declare(c, "q", QUORUM);
        publish(c, "q", (struct plain_message){0}, i + 1);
    }
    for (uint32_t i = 0; i < VHOSTS; i++) {
        AWAIT(TRY_RUN(STANDBY, "list_queues", options[i], "name", "messages") &&
              json_integer_value(value_for("q")) == i + 1);
    }
    ck_assert_int_eq(figure(STANDBY, "saved", "messages"), -1);
    ck_assert(ask(PRIMARY, renewal));
    sites_end();
}
END_TEST

// ---- failures ----

// The queue "q" had 5 messages before the failure.
static void expect_refusal(const char *state, const char *reason)
{
    AWAIT(status_has(STANDBY, "state", state) && strstr(last_answer(), reason));
    wait_ms(10000);
    ck_assert_int_eq(figure(STANDBY, "q", "messages"), 5);
    ck_assert(!status_has(STANDBY, "state", "following"));
}

START_TEST(a_wiped_primary_empties_no_standby)
{
    begin_with(1, 1);
    fill("q", QUORUM, 5);
    follow();
    world_replace_disk(fixture.world, PRIMARY, NULL);
    expect_refusal("diverged", "another cluster");
    sites_end();
}
END_TEST

START_TEST(an_old_copy_of_the_primary_empties_no_standby)
{
    begin_with(1, 1);
    struct plain_client *c = fill("q", QUORUM, 2);
    follow();
    struct sim_disk *copy = world_copy_disk(fixture.world, PRIMARY);
    publish(c, "q", (struct plain_message){0}, 3);
    AWAIT(figure(STANDBY, "q", "messages") == 5);
    world_replace_disk(fixture.world, PRIMARY, copy);
    expect_refusal("diverged", "old copy");
    sites_end();
}
END_TEST

START_TEST(a_forced_boot_without_the_other_nodes_empties_no_standby)
{
    begin_with(3, 1);
    fill("q", QUORUM, 2);
    follow();
    inject(WORLD_KILL, PRIMARY, 60000);
    publish(client_at(2), "q", (struct plain_message){0}, 3);
    AWAIT(figure(STANDBY, "q", "messages") == 5);
    inject(WORLD_KILL, 2, 600000);
    inject(WORLD_KILL, 3, 600000);
    world_force_boot(fixture.world, PRIMARY);
    AWAIT(figure(PRIMARY, "q", "messages") == 2);
    expect_refusal("diverged", "force_boot");
    sites_end();
}
END_TEST

// The log is cut at a damaged command, and has grown beyond the standby's position when the link is back.
START_TEST(a_forced_boot_of_a_damaged_lone_node_empties_no_standby)
{
    const int64_t max_length = 0x123456789a;
    begin_with(1, 1);
    follow();
    save_metadata(PRIMARY);
    struct plain_client *c = fill("q", QUORUM, 2);
    RUN(PRIMARY, "set_policy", "p", "q", "{\"max-length\": 78187493530}");
    publish(c, "q", (struct plain_message){0}, 3);
    await_rounds();
    world_cut_sites(fixture.world, true);
    inject(WORLD_RESTART, PRIMARY, 5000);
    AWAIT(!world_node_is_up(fixture.world, PRIMARY));
    ck_assert(world_damage_log(fixture.world, PRIMARY, span_of(&max_length, sizeof(max_length))));
    world_force_boot(fixture.world, PRIMARY);
    AWAIT(figure(PRIMARY, "q", "messages") == 2);
    wait_ms(5000);
    publish(client_at(PRIMARY), "q", (struct plain_message){0}, 20);
    world_cut_sites(fixture.world, false);
    expect_refusal("diverged", "force_boot");
    sites_end();
}
END_TEST

START_TEST(a_classic_queue_that_restarts_empty_stalls_the_standby)
{
    sites_begin((struct sites_setup){3, 1, .config = "warren.give_up_lost_disk = any"});
    struct plain_client *c = client_at(3);
    plain_declare(c, "q", CLASSIC);
    publish(c, "q", (struct plain_message){0}, 5);
    follow();
    world_replace_disk(fixture.world, 3, NULL);
    AWAIT(figure(PRIMARY, "q", "messages") == 0);
    publish(client_at(PRIMARY), "q", (struct plain_message){0}, 20);
    expect_refusal("stalled", "lost data");
    RUN(STANDBY, "recopy_standby", "q");
    AWAIT(figure(STANDBY, "q", "messages") == 20);
    sites_end();
}
END_TEST

START_TEST(a_deleted_vhost_empties_no_standby)
{
    begin_with(3, 1);
    fill("q", QUORUM, 5);
    follow();
    RUN(PRIMARY, "delete_vhost", "/");
    expect_refusal("diverged", "not found");
    RUN(PRIMARY, "add_vhost", "/");
    RUN(PRIMARY, "set_permissions", "guest", ".*", ".*", ".*");
    expect_refusal("diverged", "created again");
    sites_end();
}
END_TEST

START_TEST(a_queue_that_goes_with_its_node_stalls_the_standby)
{
    begin_with(3, 1);
    struct plain_client *c = client_at(3), *other = fill("other", QUORUM, 2);
    plain_declare(c, "q", CLASSIC);
    publish(c, "q", (struct plain_message){0}, 5);
    follow();
    inject(WORLD_KILL, 3, 600000);
    expect_refusal("stalled", "'q'");
    RUN(PRIMARY, "purge_queue", "other");
    RUN(PRIMARY, "forget_cluster_node", "n3@n3", "--force");
    publish(other, "other", (struct plain_message){0}, 1);
    expect_refusal("stalled", "lost data");
    ck_assert_int_eq(figure(STANDBY, "other", "messages"), 3);
    RUN(STANDBY, "recopy_standby", "q");
    AWAIT(figure(STANDBY, "other", "messages") == 1);
    sites_end();
}
END_TEST

START_TEST(a_recovered_queue_stalls_the_standby)
{
    begin_with(3, 1);
    fill("q", QUORUM, 5);
    RUN(PRIMARY, "delete_member", "q", "n2@n2");
    follow();
    inject(WORLD_KILL, 3, 600000);
    AWAIT(TRY_RUN(PRIMARY, "forget_cluster_node", "n3@n3", "--force"));
    AWAIT(TRY_RUN(PRIMARY, "recover_queue", "q"));
    AWAIT(TRY_RUN(PRIMARY, "purge_queue", "q"));
    expect_refusal("stalled", "lost data");
    sites_end();
}
END_TEST

START_TEST(a_stream_that_gives_offsets_again_stalls_the_standby)
{
    begin_with(1, 1);
    struct plain_client *c = fill("q", "x-queue-type=stream x-stream-sync=none", 0);
    follow();
    for (int i = 0; i < 5; i++) {
        publish(c, "q", (struct plain_message){.bytes = 20000}, 1);
    }
    await_rounds();
    world_cut_sites(fixture.world, true);
    inject(WORLD_POWER_CUT, PRIMARY, 100);
    wait_ms(5000);
    ck_assert_int_lt(figure(PRIMARY, "q", "messages"), 5);
    publish(client_at(PRIMARY), "q", (struct plain_message){0}, 9);
    world_cut_sites(fixture.world, false);
    expect_refusal("stalled", "'q'");
    sites_end();
}
END_TEST

START_TEST(a_wrong_password_changes_nothing)
{
    begin_with(_i ? 3 : 1, _i ? 3 : 1);
    fill("q", QUORUM, 5);
    follow();
    start_standby_of("/", "wrong");
    AWAIT(status_has(STANDBY, "state", "down"));
    RUN(PRIMARY, "purge_queue", "q");
    expect_refusal("down", "ACCESS_REFUSED");
    follow();
    AWAIT(figure(STANDBY, "q", "messages") == 0);
    sites_end();
}
END_TEST

START_TEST(a_damaged_batch_changes_nothing)
{
    begin_with(_i ? 3 : 1, _i ? 3 : 1);
    struct plain_client *c = fill("q", QUORUM "x-max-length=5", 5);
    follow();
    world_damage_between_sites(fixture.world, span_str("mmmmmmmm"));
    publish(c, "q", (struct plain_message){.bytes = 100}, 2);
    expect_refusal("down", "damaged");
    ck_assert_int_eq(figure(STANDBY, "q", "messages_stored"), 5);
    world_damage_between_sites(fixture.world, span_str(""));
    AWAIT(figure(STANDBY, "q", "messages_removed") == 2);
    sites_end();
}
END_TEST

START_TEST(a_standby_with_a_full_disk_holds_up_no_client_and_catches_up)
{
    begin_with(1, 1);
    struct plain_client *c = fill("q", _i ? QUORUM : CLASSIC, 0);
    follow();
    inject(WORLD_DISK_FULL, STANDBY, 30000);
    for (int i = 0; i < 20; i++) {
        const uint64_t start_ms = now_ms();
        publish(c, "q", (struct plain_message){.bytes = 100000}, 5);
        ck_assert_uint_le(now_ms() - start_ms, 100);
        wait_ms(1000);
    }
    AWAIT(figure(STANDBY, "q", "messages") == 100);
    sites_end();
}
END_TEST

// A round without changes asks every node before it notes its result. One of them is late with its answer.
START_TEST(a_vhost_can_be_deleted_during_a_round_without_changes)
{
    begin_with(3, 1);
    fill("q", QUORUM, 1);
    follow();
    await_rounds();
    for (const uint64_t before = bytes_sent(); bytes_sent() == before;) {
        wait_ms(1);
    }
    wait_ms(800);
    const uint32_t late = PRIMARY + (uint32_t)_i;
    inject(WORLD_PAUSE, late, 600);
    wait_ms(400);
    RUN(late == PRIMARY ? PRIMARY + 1 : PRIMARY, "delete_vhost", "/");
    wait_ms(5000);
    ck_assert_int_eq(figure(STANDBY, "q", "messages"), 1);
    sites_end();
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("following");
    tcase_set_timeout(t, 600);
    tcase_add_test(t, idle_queues_cost_no_bytes_and_no_entries);
    tcase_add_test(t, what_passes_while_the_link_is_cut_is_freed_and_never_sent);
    tcase_add_test(t, a_new_leader_sends_ids_and_no_bodies);
    tcase_add_test(t, a_deep_backlog_is_copied_and_purged);
    tcase_add_test(t, more_changes_than_a_leader_can_note_are_followed);
    tcase_add_test(t, a_first_copy_completes_while_its_messages_leave);
    tcase_add_test(t, only_what_would_survive_a_restart_is_copied);
    tcase_add_test(t, a_message_is_not_copied_before_its_sync);
    tcase_add_loop_test(t, eight_standbys_and_a_backup_all_proceed, 0, 2);
    tcase_add_test(t, a_wiped_primary_empties_no_standby);
    tcase_add_test(t, an_old_copy_of_the_primary_empties_no_standby);
    tcase_add_test(t, a_forced_boot_without_the_other_nodes_empties_no_standby);
    tcase_add_test(t, a_forced_boot_of_a_damaged_lone_node_empties_no_standby);
    tcase_add_test(t, a_classic_queue_that_restarts_empty_stalls_the_standby);
    tcase_add_test(t, a_deleted_vhost_empties_no_standby);
    tcase_add_loop_test(t, a_vhost_can_be_deleted_during_a_round_without_changes, 0, 3);
    tcase_add_test(t, a_queue_that_goes_with_its_node_stalls_the_standby);
    tcase_add_test(t, a_recovered_queue_stalls_the_standby);
    tcase_add_test(t, a_stream_that_gives_offsets_again_stalls_the_standby);
    tcase_add_loop_test(t, a_wrong_password_changes_nothing, 0, 2);
    tcase_add_loop_test(t, a_damaged_batch_changes_nothing, 0, 2);
    tcase_add_loop_test(t, a_standby_with_a_full_disk_holds_up_no_client_and_catches_up, 0, 2);
    return suite_run("a standby that follows", t);
}
