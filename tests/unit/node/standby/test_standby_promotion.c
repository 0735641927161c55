// SPDX-License-Identifier: Apache-2.0
// links: world
// What clients find on a standby after its promotion.
#include "tests/unit/node/standby/sites_fixture.h"

#define QUORUM "x-queue-type=quorum "
#define CLASSIC "x-queue-type=classic "
#define GROUPED "x-message-group-by=header:group x-delayed-delivery=true"

static void begin_with(int nodes)
{
    sites_begin((struct sites_setup){.primary_nodes = nodes & 1 ? 3 : 1, .standby_nodes = nodes & 2 ? 3 : 1});
}

// ---- planned ----

static const struct {
    const char *name, *arguments;
} LOADED[] = {
    {"quorum", QUORUM "x-delivery-limit=0"},
    {"classic", CLASSIC},
    {"replicated", CLASSIC "x-consensus-engine=raft"},
    {"interval", CLASSIC "x-queue-sync=interval"},
    {"auto-delete", CLASSIC "auto-delete"},
    {"groups", QUORUM GROUPED},
    {"stream", "x-queue-type=stream"},
};
enum { QUEUES = sizeof(LOADED) / sizeof(LOADED[0]), STREAM = QUEUES - 1 };

// Sends one more message, whose number follows from its tag.
static void publish_next(struct plain_client *c, const char *queue)
{
    if (!c->has_failed) {
        plain_publish(c, queue, (struct plain_message){.number = (uint32_t)c->confirmed.len});
    }
}

static void expect_confirmed_messages(const struct plain_client *publisher,
                                      const struct plain_client *consumer)
{
    AWAIT(plain_count(consumer) >= publisher->confirmed.len - publisher->unconfirmed);
    for (uint32_t n = 0; n < plain_count(consumer); n++) {
        ck_assert_uint_eq(plain_at(consumer, n).number, n);
    }
}

START_TEST(a_planned_promotion_under_load_keeps_every_message_in_order)
{
    begin_with(_i);
    struct plain_client *publishers[QUEUES];
    for (int i = 0; i < QUEUES; i++) {
        publishers[i] = fill(LOADED[i].name, LOADED[i].arguments, 3);
        if (i != STREAM) {
            hold(PRIMARY, LOADED[i].name, 1);
        }
    }
    follow();
    json_t *promoted = NULL;
    world_command(fixture.world, STANDBY, world_request("promote_standby", NULL), keep_answer, &promoted);
    const uint64_t start_ms = now_ms();
    while (!promoted) {
        ck_assert_uint_lt(now_ms() - start_ms, 10000);
        for (int i = 0; i < QUEUES; i++) {
            publish_next(publishers[i], LOADED[i].name);
        }
        wait_ms(20);
    }
    ck_assert(is_ok(promoted));
    json_decref(promoted);
    ck_assert(client_at(PRIMARY)->has_failed);
    for (int i = 0; i < STREAM; i++) {
        expect_confirmed_messages(publishers[i], drain(STANDBY, LOADED[i].name));
    }
    struct plain_client *reader = client_at(STANDBY);
    plain_consume(reader, "stream", 10000, 0);
    expect_confirmed_messages(publishers[STREAM], reader);
    sites_end();
}
END_TEST

START_TEST(delayed_messages_join_their_group_as_on_the_primary)
{
    begin_with(0);
    struct plain_client *c = fill("q", QUORUM GROUPED, 0);
    if (_i) {
        follow();
    }
    publish(c, "q", (struct plain_message){.number = 4, .delay_ms = 20000}, 1);
    publish(c, "q", (struct plain_message){.number = 1, .delay_ms = 300}, 1);
    publish(c, "q", (struct plain_message){.number = 0}, 1);
    wait_ms(400);
    publish(c, "q", (struct plain_message){.number = 2}, 2);
    follow();
    RUN(STANDBY, "promote_standby");
    expect_confirmed_messages(c, drain(STANDBY, "q"));
    sites_end();
}
END_TEST

// The cut comes a little later in each run, so that it meets every step.
enum { CUT_TIMES = 10, CUT_STEP_MS = 200 };

START_TEST(the_sites_never_both_confirm_whenever_a_cut_comes)
{
    const bool cuts_node = _i >= CUT_TIMES;
    begin_with(cuts_node);
    struct plain_client *c = client_at(sites.primary_nodes);
    plain_declare(c, "q", CLASSIC);
    follow();
    world_command(fixture.world, STANDBY, world_request("promote_standby", NULL), NULL, NULL);
    wait_ms((uint64_t)(_i % CUT_TIMES + 1) * CUT_STEP_MS);
    if (cuts_node) {
        inject(WORLD_CUT_OFF, sites.primary_nodes, 70000);
    } else {
        world_cut_sites(fixture.world, true);
    }
    json_int_t confirmed = 0;
    for (const uint64_t end_ms = now_ms() + 75000; now_ms() < end_ms;) {
        const bool is_promoted = status_has(STANDBY, "state", "promoted");
        const uint64_t tag = plain_publish(c, "q", (struct plain_message){0});
        wait_ms(1000);
        ck_assert(!is_promoted || !plain_is_confirmed(c, tag));
        confirmed += plain_is_confirmed(c, tag);
        if (c->has_failed) {
            plain_close(c);
            plain_connect(c, fixture.world, sites.primary_nodes, "/");
        }
    }
    world_cut_sites(fixture.world, false);
    AWAIT(TRY_RUN(STANDBY, "promote_standby"));
    ck_assert_int_ge(figure(STANDBY, "q", "messages"), confirmed);
    ck_assert(client_at(sites.primary_nodes)->has_failed);
    sites_end();
}
END_TEST

// The stream never confirms again. The end of the test checks that the primary frees the messages.
START_TEST(a_channel_that_closes_on_a_frozen_stream_leaves_nothing_behind)
{
    begin_with(0);
    struct peer *p = peer_open(DIALECT_AMQP09, 0);
    amqp09_declare(p, "s", "stream", 0);
    follow();
    force();
    world_slow_disk(fixture.world, PRIMARY, SIM_S, 30 * SIM_S);  // That prolongs the freezing.
    world_cut_sites(fixture.world, false);
    AWAIT(status_has(PRIMARY, "state", "handing_over"));
    amqp09_publish(p, "s", 100);
    amqp_send_channel_close(&p->out, 1, &(struct amqp_channel_close){.reply_code = 200});
    peer_flush(p);
    ck_assert(status_has(PRIMARY, "state", "handing_over"));
    AWAIT(status_has(PRIMARY, "state", "handed_over"));
    ck_assert_int_eq(figure(PRIMARY, "s", "messages"), 0);
    sites_end();
}
END_TEST

// ---- forced ----

START_TEST(exactly_the_unacknowledged_messages_are_there)
{
    enum { COUNT = 200 };
    begin_with(_i);
    fill("q", _i & 2 ? QUORUM : CLASSIC, COUNT);
    follow();
    struct plain_client *c = hold(PRIMARY, "q", COUNT);
    for (uint32_t n = 0; n < COUNT; n += 2) {
        plain_ack(c, plain_at(c, n).tag);
    }
    AWAIT(figure(PRIMARY, "q", "messages") == COUNT / 2);
    await_rounds();
    force();
    ck_assert_int_eq(figure(STANDBY, "q", "messages_stored"), COUNT);
    ck_assert_int_eq(figure(STANDBY, "q", "messages_removed"), COUNT / 2);
    RUN(STANDBY, "list_queues", "name", "removed");
    ck_assert_int_eq(json_integer_value(json_object_get(value_for("q"), "left_primary")), COUNT / 2);
    c = drain(STANDBY, "q");
    ck_assert_uint_eq(plain_count(c), COUNT / 2);
    for (uint32_t n = 0; n < COUNT / 2; n++) {
        ck_assert_uint_eq(plain_at(c, n).number, 2 * n + 1);
        ck_assert(plain_at(c, n).is_redelivered);
    }
    sites_end();
}
END_TEST

START_TEST(a_full_drop_head_queue_drops_nothing)
{
    begin_with(0);
    struct plain_client *c = fill("q", _i ? QUORUM "x-max-length=5" : CLASSIC "x-max-length=5", 3);
    hold(PRIMARY, "q", 3);
    publish(c, "q", (struct plain_message){.number = 3}, 5);
    follow();
    force();
    expect_confirmed_messages(c, drain(STANDBY, "q"));
    sites_end();
}
END_TEST

static void wait_until_ms(uint64_t at_ms)
{
    ck_assert_uint_le(now_ms(), at_ms);
    wait_ms(at_ms - now_ms());
}

START_TEST(clocks_that_differ_by_a_day_move_no_deadline)
{
    enum { LIFE_MS = 40000 };
    sites_begin((struct sites_setup){1, 1, .primary_ahead_ms = _i & 1 ? DAY_MS : -DAY_MS});
    struct plain_client *c = fill("dead", CLASSIC, 0);
    plain_declare(c, "overdue", QUORUM "x-dead-letter-exchange= x-dead-letter-routing-key=dead");
    plain_declare(c, "own", QUORUM);
    plain_declare(c, "queue", CLASSIC "x-message-ttl=40000");
    plain_declare(c, "delay", QUORUM GROUPED);
    if (_i & 2) {
        follow();  // The messages then come from the notes, and not from a view.
        await_rounds();
    }
    const uint64_t start_ms = now_ms();
    publish(c, "overdue", (struct plain_message){.ttl_ms = 12000}, 1);
    publish(c, "own", (struct plain_message){.ttl_ms = LIFE_MS}, 1);
    publish(c, "queue", (struct plain_message){0}, 1);
    publish(c, "delay", (struct plain_message){.delay_ms = LIFE_MS}, 1);
    follow();
    await_rounds();
    world_cut_sites(fixture.world, true);
    inject(WORLD_POWER_CUT, STANDBY, 3000);
    wait_until_ms(start_ms + 20000);
    ck_assert_int_eq(figure(STANDBY, "overdue", "messages_ready"), 1);
    force();
    AWAIT(figure(STANDBY, "dead", "messages") == 1);
    inject(WORLD_KILL, STANDBY, 1000);
    for (int is_over = 0; is_over <= 1; is_over++) {
        wait_until_ms(start_ms + (is_over ? LIFE_MS + 2000 : LIFE_MS - 200));
        ck_assert_int_eq(figure(STANDBY, "own", "messages"), !is_over);
        ck_assert_int_eq(figure(STANDBY, "queue", "messages"), !is_over);
        ck_assert_int_eq(figure(STANDBY, "delay", "messages_ready"), is_over);
    }
    sites_end();
}
END_TEST

START_TEST(ids_and_pauses_outlast_the_promotion)
{
    begin_with(0);
    fill("q", QUORUM "x-deduplication-window=600000", 5);
    plain_close(drain(PRIMARY, "q"));
    RUN(PRIMARY, "purge_queue", "q");
    RUN(PRIMARY, "pause_queue", "q");
    follow();
    force();
    struct plain_client *c = client_at(STANDBY);
    publish(c, "q", (struct plain_message){0}, 6);
    plain_consume(c, "q", 10, -1);
    wait_ms(2000);
    ck_assert_uint_eq(plain_count(c), 0);
    RUN(STANDBY, "resume_queue", "q");
    AWAIT(plain_count(c) > 0);
    ck_assert_uint_eq(plain_at(c, 0).number, 5);
    sites_end();
}
END_TEST

START_TEST(a_copy_is_not_deleted_as_unused)
{
    begin_with(0);
    fill("q", CLASSIC "x-expires=3000", 2);
    hold(PRIMARY, "q", 1);
    follow();
    world_cut_sites(fixture.world, true);
    wait_ms(10000);
    force();
    ck_assert_int_eq(figure(STANDBY, "q", "messages"), 2);
    AWAIT(figure(STANDBY, "q", "messages") == -1);
    sites_end();
}
END_TEST

START_TEST(an_mqtt_client_resumes)
{
    begin_with(3);
    struct login device = {.node = PRIMARY, .id = "device", .is_lasting = true};
    peer_close(mqtt_open_subscriber(device, "news", 1));
    struct peer *p = mqtt_open((struct login){.node = PRIMARY, .id = "sender"});
    mqtt_publish(p, "news", "one", false);
    follow();
    mqtt_publish(p, "news", "two", true);
    await_rounds();
    force();
    device.node = STANDBY;
    const struct peer *resumed = mqtt_open(device);
    p = mqtt_open_subscriber((struct login){.node = STANDBY, .id = "new"}, "news", 1);
    AWAIT(strcmp(mqtt_payloads(p), "two ") == 0);
    mqtt_publish(p, "news", "three", false);
    AWAIT(strcmp(mqtt_payloads(resumed), "one two three ") == 0);
    sites_end();
}
END_TEST

// The handover ends the clean sessions, but their members have not left and may take a while to return.
START_TEST(a_shared_queue_waits_for_its_members_when_the_primary_opens_again)
{
    begin_with(_i);
    const struct login member = {.node = PRIMARY, .id = "member"};
    mqtt_open_subscriber(member, "$share/g/jobs", 1);
    mqtt_publish(mqtt_open((struct login){.node = PRIMARY, .id = "sender"}), "jobs", "waiting", false);
    follow();
    RUN(STANDBY, "promote_standby");
    world_cut_sites(fixture.world, true);
    RUN(PRIMARY, "reopen_vhost", "/", "--force");
    wait_ms(150000);
    ck_assert_int_eq(figure(STANDBY, "mqtt-shared-g/jobs", "messages"), 1);
    ck_assert_int_eq(figure(PRIMARY, "mqtt-shared-g/jobs", "messages"), 1);

    // Once a member has joined again, the sweep applies. The other consumer prevents an earlier deletion.
    struct peer *p = mqtt_open_subscriber(member, "$share/g/jobs", 1);
    AWAIT(strcmp(mqtt_payloads(p), "waiting ") == 0);
    const struct plain_client *other = hold(PRIMARY, "mqtt-shared-g/jobs", 0);
    peer_close(p);
    AWAIT(plain_count(other) == 1);
    wait_ms(1000);
    inject(WORLD_KILL, PRIMARY, 1000);
    wait_ms(150000);
    RUN(PRIMARY, "list_queues", "name", "messages");
    ck_assert_ptr_null(value_for("mqtt-shared-g/jobs"));
    sites_end();
}
END_TEST

// The upstream is another vhost of the standby's cluster, so it outlives the primary.
START_TEST(a_federation_link_resumes_with_its_buffer)
{
    begin_with(0);
    RUN(STANDBY, "add_vhost", "far");
    RUN(STANDBY, "set_permissions", "--vhost=far", "guest", ".*", ".*", ".*");
    amqp09_declare(peer_open(DIALECT_AMQP09, 0), "q", "quorum", 0);
    RUN(PRIMARY, "set_parameter", "federation-upstream", "far", "{\"uri\": \"amqp://guest:guest@n2/far\"}");
    RUN(PRIMARY, "set_policy", "--apply-to=exchanges", "f", "topic",
        "{\"federation-upstream-set\": \"all\"}");
    AWAIT(TRY_RUN(PRIMARY, "list_links", "state", "kind") && value_for("running"));
    follow();
    struct plain_client *c = client_in(STANDBY, "far");
    publish(c, "q", (struct plain_message){.exchange = "amq.topic"}, 3);
    AWAIT(figure(STANDBY, "q", "messages") == 3);
    await_rounds();
    inject(WORLD_KILL, PRIMARY, 600000);
    publish(c, "q", (struct plain_message){.exchange = "amq.topic", .number = 3}, 3);
    wait_ms(1000);
    force();
    AWAIT(figure(STANDBY, "q", "messages") == 6);
    expect_confirmed_messages(c, drain(STANDBY, "q"));
    sites_end();
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("promotion");
    tcase_set_timeout(t, 600);
    tcase_add_test(t, a_channel_that_closes_on_a_frozen_stream_leaves_nothing_behind);
    tcase_add_loop_test(t, a_planned_promotion_under_load_keeps_every_message_in_order, 0, 4);
    tcase_add_loop_test(t, delayed_messages_join_their_group_as_on_the_primary, 0, 2);
    tcase_add_loop_test(t, the_sites_never_both_confirm_whenever_a_cut_comes, 0, 2 * CUT_TIMES);
    tcase_add_loop_test(t, exactly_the_unacknowledged_messages_are_there, 0, 4);
    tcase_add_loop_test(t, a_full_drop_head_queue_drops_nothing, 0, 2);
    tcase_add_loop_test(t, clocks_that_differ_by_a_day_move_no_deadline, 0, 4);
    tcase_add_test(t, ids_and_pauses_outlast_the_promotion);
    tcase_add_test(t, a_copy_is_not_deleted_as_unused);
    tcase_add_test(t, an_mqtt_client_resumes);
    tcase_add_loop_test(t, a_shared_queue_waits_for_its_members_when_the_primary_opens_again, 0, 2);
    tcase_add_test(t, a_federation_link_resumes_with_its_buffer);
    return suite_run("promotion of a standby", t);
}
