// SPDX-License-Identifier: Apache-2.0
// links: world
// A standby together with the other features of quorum and classic queues.
#include "sites_fixture.h"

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
    tcase_add_loop_test(t, the_copies_have_their_leaders_on_all_nodes, 0, 3);
    return suite_run("the queues of a standby", t);
}
