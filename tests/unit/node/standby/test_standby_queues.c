// SPDX-License-Identifier: Apache-2.0
// links: world
// A standby together with the other features of quorum and classic queues.
#include "tests/unit/node/standby/sites_fixture.h"

#define QUORUM "x-queue-type=quorum "
#define CLASSIC "x-queue-type=classic "

static void begin_with(uint32_t primary_nodes, uint32_t standby_nodes)
{
    sites_begin((struct sites_setup){.primary_nodes = primary_nodes, .standby_nodes = standby_nodes});
}

// The promoted queue "q" has exactly these messages, in order.
static void expect_numbers(uint32_t first, uint32_t count)
{
    const struct plain_client *c = drain(STANDBY, "q");
    ck_assert_uint_eq(plain_count(c), count);
    for (uint32_t n = 0; n < count; n++) {
        ck_assert_uint_eq(plain_at(c, n).number, first + n);
    }
}

// ---- kept messages ----

static void keep_for_a_minute(void)
{
    RUN(PRIMARY, "set_policy", "--apply-to=queues", "keep", "^q$", "{\"keep-for\": \"60s\"}");
}

// The first purge meets a view, and the second the notes. Each is large enough to be kept in whole chunks.
START_TEST(kept_messages_are_not_copied_but_replayed_ones_are)
{
    enum { COUNT = 5000 };
    begin_with(1, 1);
    keep_for_a_minute();
    struct plain_client *c = fill("q", _i ? QUORUM : CLASSIC, COUNT);
    RUN(PRIMARY, "purge_queue", "q");
    follow();
    ck_assert_int_eq(figure(STANDBY, "q", "messages_stored"), 0);
    publish(c, "q", (struct plain_message){.number = COUNT}, COUNT);
    AWAIT(figure(STANDBY, "q", "messages") == COUNT);
    RUN(PRIMARY, "purge_queue", "q");
    RUN(PRIMARY, "replay", "q", "--all", "--limit=3");
    await_rounds();
    ck_assert_int_eq(figure(PRIMARY, "q", "messages_kept"), 2 * COUNT);
    force();
    ck_assert_int_le(figure(STANDBY, "q", "messages_kept"), 0);
    expect_numbers(0, 3);
    AWAIT(figure(STANDBY, "q", "messages_kept") == 3);
    sites_end();
}
END_TEST

START_TEST(a_copy_frees_its_disk_under_a_policy_that_keeps)
{
    enum { COUNT = 400, BODY_BYTES = 100000 };
    begin_with(1, 1);
    keep_for_a_minute();
    publish(fill("q", QUORUM, 1), "q", (struct plain_message){.bytes = BODY_BYTES}, COUNT);
    hold(PRIMARY, "q", 1);
    follow();
    const uint64_t full_bytes = world_disk_bytes(fixture.world, STANDBY);
    RUN(PRIMARY, "purge_queue", "q");
    AWAIT(world_disk_bytes(fixture.world, STANDBY) < full_bytes - COUNT * BODY_BYTES / 2);
    sites_end();
}
END_TEST

START_TEST(a_former_primary_keeps_messages_only_for_their_time)
{
    begin_with(1, 1);
    keep_for_a_minute();
    struct plain_client *c = fill("q", QUORUM "x-message-ttl=30000", 3);
    RUN(PRIMARY, "purge_queue", "q");
    publish(c, "q", (struct plain_message){0}, 1);
    follow();
    RUN(STANDBY, "promote_standby");
    wait_ms(40000);
    ck_assert_int_eq(figure(PRIMARY, "q", "messages_kept"), 3);
    wait_ms(25000);
    ck_assert_int_le(figure(PRIMARY, "q", "messages_kept"), 0);
    ck_assert_int_eq(figure(PRIMARY, "q", "messages"), 1);
    sites_end();
}
END_TEST

#define REFUSED(node, reason, ...)                                                                           \
    ck_assert_msg(!TRY_RUN(node, __VA_ARGS__) && strstr(last_answer(), reason), "%s", last_answer())

static void expect_only_searches(uint32_t node, const char *reason)
{
    REFUSED(node, reason, "replay", "q", "--all");
    REFUSED(node, reason, "replay", "s", "--to=q", "--all");
    REFUSED(node, reason, "set_offset", "s", "reader", "1");
    REFUSED(node, reason, "delete_offset", "s", "reader");
    REFUSED(node, reason, "load_messages", "s");
    RUN(node, "find_messages", "--message-id=1");
    ck_assert_msg(strstr(last_answer(), "\"q\"") && strstr(last_answer(), "\"s\""), "%s", last_answer());
}

START_TEST(a_passive_vhost_can_be_searched_but_takes_no_replay_or_load)
{
    begin_with(1, 1);
    keep_for_a_minute();
    fill("q", QUORUM, 3);
    fill("s", "x-queue-type=stream", 3);
    follow();
    expect_only_searches(STANDBY, "is a standby");
    RUN(STANDBY, "promote_standby");
    expect_only_searches(PRIMARY, "is passive");
    sites_end();
}
END_TEST

// ---- copies that lack a message ----

// Five messages are copied, and the body of the third is then damaged on the standby, which restarts.
static void damage_copy(const char *arguments, bool has_snapshot)
{
    struct plain_client *c = fill("q", arguments, 2);
    publish(c, "q", (struct plain_message){.number = 2, .bytes = 100}, 1);
    publish(c, "q", (struct plain_message){.number = 3}, 2);
    follow();
    if (has_snapshot) {
        RUN(STANDBY, "force_checkpoint");
    }
    await_rounds();
    world_cut_sites(fixture.world, true);
    inject(WORLD_KILL, STANDBY, 1000);
    ck_assert(world_damage_log(fixture.world, STANDBY, span_str("mmmmmmmm")));
    AWAIT(figure(STANDBY, "q", "messages") == 5);
}

// A restart finds the damage, unless a snapshot covers the message. Then only a reader does.
START_TEST(a_damaged_message_is_fetched_again)
{
    const bool has_snapshot = _i == 2;
    begin_with(1, 1);
    damage_copy(_i ? QUORUM : CLASSIC, has_snapshot);
    if (has_snapshot) {
        RUN(STANDBY, "find_messages", "--message-id=4");
        AWAIT(figure(STANDBY, "q", "messages") == 4);
    }
    world_cut_sites(fixture.world, false);
    await_rounds();
    ck_assert_msg(strstr(last_answer(), "copied again"), "%s", last_answer());
    RUN(STANDBY, "promote_standby");
    expect_numbers(0, 5);
    sites_end();
}
END_TEST

START_TEST(a_damaged_copy_keeps_its_other_messages_if_the_primary_has_lost_them)
{
    begin_with(1, 1);
    damage_copy(QUORUM, false);
    world_replace_disk(fixture.world, PRIMARY, NULL);
    world_cut_sites(fixture.world, false);
    AWAIT(status_has(STANDBY, "state", "diverged"));
    RUN(STANDBY, "promote_standby", "--force", "--accept-incomplete");
    ck_assert_uint_eq(plain_at(hold(STANDBY, "q", 4), 3).number, 4);
    sites_end();
}
END_TEST

START_TEST(transient_messages_are_copied_once_their_queue_is_replicated)
{
    begin_with(3, _i ? 3 : 1);
    struct plain_client *c = fill("q", CLASSIC, 0);
    for (uint32_t n = 0; n < 6; n++) {
        publish(c, "q", (struct plain_message){.number = n, .is_transient = n % 2}, 1);
    }
    follow();
    RUN(PRIMARY, "set_policy", "--apply-to=classic_queues", "p", "q", "{\"consensus-engine\": \"raft\"}");
    AWAIT(figure(STANDBY, "q", "messages") == 6);
    await_rounds();
    // The next leader takes a view too, which finds the copy whole.
    const json_int_t copied = json_integer_value(status_of(STANDBY, "messages_copied"));
    AWAIT(TRY_RUN(PRIMARY, "transfer_leadership", "q", "n2@n2"));
    await_rounds();
    ck_assert_int_eq(json_integer_value(status_of(STANDBY, "messages_copied")), copied);
    RUN(STANDBY, "promote_standby");
    expect_numbers(0, 6);
    sites_end();
}
END_TEST

// ---- deletions ----

START_TEST(rounds_complete_while_queues_expire_with_their_messages)
{
    enum { SECONDS = 10, PAUSE_MS = 50 };
    begin_with(_i ? 3 : 1, 1);
    follow();
    struct plain_client *c = client_at(PRIMARY);
    const json_int_t rounds = json_integer_value(status_of(STANDBY, "rounds"));
    for (int i = 0; i < SECONDS * 1000 / PAUSE_MS; i++) {
        char name[16];
        snprintf(name, sizeof(name), "q%d", i);
        plain_declare(c, name, i % 2 ? QUORUM "x-expires=500" : CLASSIC "x-expires=500");
        plain_publish(c, name, (struct plain_message){0});
        wait_ms(PAUSE_MS);
    }
    ck_assert(!c->has_failed);
    ck_assert_int_ge(json_integer_value(status_of(STANDBY, "rounds")), rounds + SECONDS / 2);
    sites_end();
}
END_TEST

// ---- placement ----

START_TEST(the_copies_have_their_leaders_on_all_nodes)
{
    static const char *const NAMES[] = {"a", "b", "c", "d", "e", "f"};
    static const char *const TYPES[] = {QUORUM, CLASSIC, "x-queue-type=stream"};
    begin_with(1, 3);
    for (int i = 0; i < 6; i++) {
        fill(NAMES[i], TYPES[_i], 1);
    }
    follow();
    RUN(STANDBY, "list_queues", "name", "node");
    for (uint32_t node = STANDBY; node < STANDBY + 3; node++) {
        int leads = 0;
        for (int i = 0; i < 6; i++) {
            leads +=
                strcmp(json_string_value(value_for(NAMES[i])), world_node_name(fixture.world, node)) == 0;
        }
        ck_assert_msg(leads == 2, "%s", last_answer());
    }
    sites_end();
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("queues");
    tcase_set_timeout(t, 600);
    tcase_add_loop_test(t, kept_messages_are_not_copied_but_replayed_ones_are, 0, 2);
    tcase_add_test(t, a_copy_frees_its_disk_under_a_policy_that_keeps);
    tcase_add_test(t, a_former_primary_keeps_messages_only_for_their_time);
    tcase_add_test(t, a_passive_vhost_can_be_searched_but_takes_no_replay_or_load);
    tcase_add_loop_test(t, a_damaged_message_is_fetched_again, 0, 3);
    tcase_add_test(t, a_damaged_copy_keeps_its_other_messages_if_the_primary_has_lost_them);
    tcase_add_loop_test(t, transient_messages_are_copied_once_their_queue_is_replicated, 0, 2);
    tcase_add_loop_test(t, rounds_complete_while_queues_expire_with_their_messages, 0, 2);
    tcase_add_loop_test(t, the_copies_have_their_leaders_on_all_nodes, 0, 3);
    return suite_run("the queues of a standby", t);
}
