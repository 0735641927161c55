// SPDX-License-Identifier: Apache-2.0
// Every node's answers are current, and a sick node delays the others' clients briefly or not at all. All
// times are simulated.
// links: world
#include "node/base/minmax.h"
#include "tests/unit/node/publisher_fixture.h"
#include "tests/unit/parts.h"

enum { PROMPT_MS = 20, ELECTION_MS = 1500, LEASE_WAIT_MS = 2500 };
#define LONG_NS (60 * SIM_S)

static uint32_t leader, healthy, other;
static struct peer *client;  // At the healthy node.

static void set_up_with(const char *config)
{
    fixture_begin(3, config);
    wait_ms(3000);
    leader = world_metadata_leader(fixture.world);
    healthy = leader % 3 + 1;
    other = healthy % 3 + 1;
    client = peer_open_at(healthy, DIALECT_AMQP09, 0);
    amqp09_declare(client, "q", "classic", 0);
}

static void set_up(void)
{
    set_up_with(NULL);
}

static void send_now(struct peer *p)
{
    p->received.len = 0;
    world_socket_send(p->socket, buf_span(&p->out));
    p->out.len = 0;
}

static uint64_t ms_until(struct peer *p, struct span answer)
{
    const uint64_t began = now_ms();
    while (!peer_has_received(p, answer)) {
        ck_assert_uint_lt(now_ms() - began, 10000);
        wait_ms(1);
    }
    return now_ms() - began;
}

static void send_bind(struct peer *p, const char *key)
{
    amqp_send_queue_bind(&p->out, 1,
                         &(struct amqp_queue_bind){.queue = span_str("q"),
                                                   .exchange = span_str("amq.topic"),
                                                   .routing_key = span_str(key)});
    send_now(p);
}

static uint64_t ms_until_bound(struct peer *p)
{
    return ms_until(p, span_of("\x00\x32\x00\x15", 4));
}

static uint64_t bind_ms(void)
{
    char key[24];
    snprintf(key, sizeof(key), "%llu", (unsigned long long)now_ms());
    send_bind(client, key);
    return ms_until_bound(client);
}

static void change(json_t *request)
{
    json_decref(ask(healthy, request));
}

// ---- answers are current ----

enum { LAG_CUT, LAG_DISK, LAG_APPLYING, LAG_STUTTER, LAGS };

static void make_other_lag(int how)
{
    struct world *w = fixture.world;
    if (how == LAG_CUT) {
        ck_assert(world_inject(w, WORLD_CUT_OFF, other, 0, 400 * SIM_MS));
    } else if (how == LAG_DISK) {
        ck_assert(world_slow_disk(w, other, 100 * SIM_MS, 2 * SIM_S));
    } else if (how == LAG_APPLYING) {
        ck_assert(world_stall_thread(w, other, "meta", 2500 * SIM_MS));
    } else {
        ck_assert(world_stutter(w, other, 600 * SIM_MS, 50 * SIM_MS, 2 * SIM_S));
    }
}

START_TEST(a_login_through_a_lagging_node_needs_the_new_password)
{
    const struct dialect *dialect = &DIALECTS[_i % DIALECTS_COUNT];
    make_other_lag(_i / DIALECTS_COUNT);
    change(world_request("change_password", "guest", "new", NULL));
    struct peer *outdated = peer_connect_to(other, dialect->port),
                *right = peer_connect_to(other, dialect->port);
    dialect->log_in(outdated, "guest", 0);
    dialect->log_in(right, "new", 0);
    send_now(outdated);
    send_now(right);
    wait_ms(15000);
    ck_assert(outdated->has_ended);
    ck_assert(!right->has_ended);
}
END_TEST

START_TEST(a_listing_on_a_lagging_node_shows_the_change)
{
    make_other_lag(_i);
    change(world_request("add_vhost", "new", NULL));
    json_t *answer = ask(other, world_request("list_vhosts", NULL));
    ck_assert_uint_eq(json_array_size(json_object_get(answer, "rows")), 2);
    json_decref(answer);
}
END_TEST

START_TEST(an_open_connection_on_a_lagging_node_has_lost_its_permission)
{
    struct peer *p = peer_open_at(other, DIALECT_AMQP09, 0);
    make_other_lag(_i);
    change(world_request("set_permissions", "guest", "", "", "", NULL));
    amqp09_put_consume(p, "q");
    send_now(p);
    ms_until(p, span_str("ACCESS_REFUSED"));
}
END_TEST

START_TEST(a_bind_that_finds_the_binding_made_keeps_the_same_promise)
{
    struct peer *second = peer_open_at(healthy, DIALECT_AMQP09, 0);
    struct peer *publisher = peer_open_at(other, DIALECT_AMQP09, 0);
    make_other_lag(LAG_CUT);
    send_bind(client, "key");
    wait_ms(PROMPT_MS);
    send_bind(second, "key");
    ms_until_bound(second);
    peer_publish(publisher, DIALECT_AMQP09, "key", 1, 10);
    wait_ms(3000);
    ck_assert_int_eq(messages_in("q"), 1);
}
END_TEST

START_TEST(health_checks_do_not_wait_on_a_lagging_node)
{
    static const char *const VERBS[] = {"ping", "check_running", "check_local_alarms", "check_virtual_hosts",
                                        "status"};
    make_other_lag(LAG_APPLYING);
    bind_ms();
    for (size_t i = 0; i < sizeof(VERBS) / sizeof(VERBS[0]); i++) {
        const uint64_t began = now_ms();
        json_decref(ask(other, world_request(VERBS[i], NULL)));
        ck_assert_uint_le(now_ms() - began, PROMPT_MS);
    }
}
END_TEST

// ---- the others go on ----

enum { LEADER_DIES, LEADER_PAUSES, LEADER_HAS_SLOW_DISK, LEADER_STUTTERS, TROUBLES };

START_TEST(publishes_do_not_notice_the_metadata_leader)
{
    const int dialect = _i % DIALECT_STREAM, trouble = _i / DIALECT_STREAM;
    struct peer *p = peer_open_at(healthy, dialect, 0), *binder = peer_open_at(healthy, DIALECT_AMQP09, 0);
    peer_begin_publishing(p, dialect, "q");
    amqp09_put_consume(client, "q");
    peer_flush(client);
    wait_ms(3000 + 61 * (uint64_t)_i);  // The lease has a different age each time.
    if (trouble == LEADER_HAS_SLOW_DISK) {
        ck_assert(world_slow_disk(fixture.world, leader, 300 * SIM_MS, LONG_NS));
    } else if (trouble == LEADER_STUTTERS) {
        ck_assert(world_stutter(fixture.world, leader, 600 * SIM_MS, 50 * SIM_MS, LONG_NS));
    } else {
        ck_assert(world_inject(fixture.world, trouble == LEADER_DIES ? WORLD_KILL : WORLD_PAUSE, leader, 0,
                               LONG_NS));
    }
    for (int i = 0; i < 100; i++) {
        if (i % 4 == 0) {
            send_bind(binder, (char[]){(char)('A' + i / 4), 0});
        }
        client->received.len = 0;
        peer_publish(p, dialect, "q", 1, 10);
        ck_assert_uint_le(ms_until(client, span_str("mmmmmmmmmm")), PROMPT_MS);
        wait_ms(50);
    }
}
END_TEST

static uint64_t longest_listing_within(uint64_t ms)
{
    uint64_t longest = 0;
    for (const uint64_t end = now_ms() + ms; now_ms() < end; wait_ms(100)) {
        const uint64_t began = now_ms();
        json_decref(ask(healthy, world_request("list_users", NULL)));
        longest = max_u64(longest, now_ms() - began);
    }
    return longest;
}

enum { ONE_SLOW_SYNC, LONG_STUTTER, BOTH_FOLLOWERS_STUTTER, RECENT_TROUBLES };

static void make_healthy_lose_its_lease(int how)
{
    struct world *w = fixture.world;
    if (how == BOTH_FOLLOWERS_STUTTER) {
        ck_assert(world_stutter(w, other, 600 * SIM_MS, 50 * SIM_MS, 12 * SIM_S));
        wait_ms(12000);
    }
    if (how == ONE_SLOW_SYNC) {
        ck_assert(world_slow_disk(w, healthy, 300 * SIM_MS, 300 * SIM_MS));
        bind_ms();
        wait_ms(400);
    } else {
        ck_assert(world_stutter(w, healthy, 600 * SIM_MS, 50 * SIM_MS, 6 * SIM_S));
        wait_ms(6700);
    }
    ck_assert(!world_holds_lease(w, healthy));
    ck_assert_int_eq(world_holds_lease(w, other), how != BOTH_FOLLOWERS_STUTTER);
    ck_assert_uint_eq(world_metadata_leader(w), leader);
}

START_TEST(a_node_that_was_late_does_not_wait_for_a_frozen_leader)
{
    struct world *w = fixture.world;
    make_healthy_lose_its_lease(_i % RECENT_TROUBLES);
    ck_assert(_i < RECENT_TROUBLES ? world_stutter(w, leader, 600 * SIM_MS, 50 * SIM_MS, LONG_NS)
                                   : world_inject(w, WORLD_PAUSE, leader, 0, LONG_NS));
    ck_assert_uint_le(longest_listing_within(7000), PROMPT_MS);
}
END_TEST

enum { COMMIT_STEPS = 12 };

static void freeze_leader_in_a_commit(struct peer *binder, int after_ms)
{
    struct world *w = fixture.world;
    world_set_link(w, leader, 0, (struct world_link){.bits_per_s = 1000000000, .delay_ns = 2 * SIM_MS});
    send_bind(binder, "key");
    wait_ms((uint64_t)after_ms);
    ck_assert(world_inject(w, WORLD_PAUSE, leader, 0, LONG_NS));
    wait_ms(PROMPT_MS);
}

// Both followers may then have an entry of which only the leader can say that it is committed.
START_TEST(nor_for_one_that_freezes_in_the_middle_of_a_commit)
{
    struct peer *binder = peer_open_at(leader, DIALECT_AMQP09, 0);
    make_healthy_lose_its_lease(_i < COMMIT_STEPS ? LONG_STUTTER : BOTH_FOLLOWERS_STUTTER);
    freeze_leader_in_a_commit(binder, _i % COMMIT_STEPS);
    ck_assert_uint_le(longest_listing_within(500), PROMPT_MS);
}
END_TEST

// A declaration must know of that entry, and waits. The clients of its worker do not wait with it.
START_TEST(publishes_do_not_wait_behind_a_declaration_that_needs_the_frozen_leader)
{
    const int dialect = _i / COMMIT_STEPS;
    struct peer *binder = peer_open_at(leader, DIALECT_AMQP09, 0);
    struct peer *p = peer_open_at(healthy, dialect, 0), *declarer = peer_open_at(healthy, DIALECT_AMQP09, 0);
    peer_begin_publishing(p, dialect, "q");
    amqp09_put_consume(client, "q");
    peer_flush(client);
    make_healthy_lose_its_lease(BOTH_FOLLOWERS_STUTTER);
    freeze_leader_in_a_commit(binder, _i % COMMIT_STEPS);
    amqp_send_queue_declare(&declarer->out, 1,
                            &(struct amqp_queue_declare){.queue = span_str("q"), .durable = true});
    send_now(declarer);
    for (int i = 0; i < 10; i++) {
        wait_ms(50);
        client->received.len = 0;
        const uint64_t began = now_ms();
        peer_publish(p, dialect, "q", 1, 10);
        ms_until(client, span_str("mmmmmmmmmm"));
        ck_assert_uint_le(now_ms() - began, 2 * PROMPT_MS);
    }
}
END_TEST

// The followers' acknowledgements reach the leader, but nothing that it sends afterwards reaches them.
START_TEST(a_change_that_was_answered_just_before_the_freeze_is_known_without_a_lease)
{
    struct world *w = fixture.world;
    struct peer *binder = peer_open_at(leader, DIALECT_AMQP09, 0),
                *p = peer_open_at(healthy, DIALECT_AMQP09, 0);
    make_healthy_lose_its_lease(BOTH_FOLLOWERS_STUTTER);
    world_set_link(w, leader, 0, (struct world_link){.bits_per_s = 1000000000, .delay_ns = 2 * SIM_MS});
    send_bind(binder, "key");
    wait_ms((uint64_t)_i);
    ck_assert(world_inject(w, WORLD_CUT_OFF, leader, 0, LONG_NS));
    wait_ms(PROMPT_MS);
    const bool is_answered = binder->received.len > 0;
    ck_assert_msg(_i < 2 * COMMIT_STEPS - 1 || is_answered, "the cases do not cover the whole commit");
    peer_publish(p, DIALECT_AMQP09, "key", 1, 10);
    wait_ms(5000);
    amqp09_put_consume(client, "q");
    peer_flush(client);
    wait_ms(100);
    ck_assert(!is_answered || peer_has_received(client, span_str("mmmmmmmmmm")));
}
END_TEST

// Only the leader and the third node have the change, and the leader cannot be asked.
START_TEST(the_other_nodes_tell_a_late_node_of_what_it_has_missed)
{
    struct world *w = fixture.world;
    make_healthy_lose_its_lease(_i ? BOTH_FOLLOWERS_STUTTER : LONG_STUTTER);
    ck_assert(world_inject(w, WORLD_BROKEN_LINK, leader, healthy, LONG_NS));
    json_decref(ask(leader, world_request("add_user", "new", "secret", NULL)));
    ck_assert(world_inject(w, WORLD_PAUSE, leader, 0, LONG_NS));
    json_decref(ask(healthy, world_request("list_user_permissions", "new", NULL)));
}
END_TEST

START_TEST(the_end_of_a_process_ends_its_lease)
{
    ck_assert(world_inject(fixture.world, WORLD_KILL, _i ? leader : other, 0, LONG_NS));
    ck_assert_uint_le(bind_ms(), 60);
}
END_TEST

enum { STOP_POLL_MS = 5, STOP_POLLS = 14 };

// The first worker closes the links between nodes, which the others take for the end of the process.
START_TEST(a_worker_that_is_the_last_to_stop_has_no_lease)
{
    fixture_end();
    set_up_with("warren.workers = 2");
    struct world *w = fixture.world;
    ck_assert(world_holds_lease(w, other));
    ck_assert(world_inject(w, WORLD_RESTART, other, 0, LONG_NS));
    wait_ms(STOP_POLL_MS * (uint64_t)_i);
    const bool is_stalled = world_node_is_up(w, other) && world_stop_worker(w, other, 1, SIM_S);
    ck_assert_msg(_i < STOP_POLLS - 1 || !is_stalled, "the cases do not cover the whole stop");
    wait_ms(200);
    ck_assert_uint_le(bind_ms(), 60);
    ck_assert(!world_node_is_up(w, other) || !world_holds_lease(w, other));
}
END_TEST

// A firewall that rejects packets must not pass for the end of a process.
START_TEST(a_node_that_is_cut_off_delays_changes_once)
{
    if (_i) {
        world_reject_at_cuts(fixture.world);
    }
    ck_assert(world_inject(fixture.world, WORLD_CUT_OFF, other, 0, LONG_NS));
    const uint64_t first_ms = bind_ms();
    ck_assert_uint_ge(first_ms, 2000);
    ck_assert_uint_le(first_ms, LEASE_WAIT_MS + PROMPT_MS);
    ck_assert_uint_le(bind_ms(), PROMPT_MS);
}
END_TEST

// After a reset, a node drops its other connections and opens new ones.
START_TEST(a_close_before_a_reconnect_is_no_sign_that_a_node_has_ended)
{
    struct world *w = fixture.world;
    world_reject_at_cuts(w);
    for (int i = 0; i < 30; i++) {
        ck_assert(world_inject(w, WORLD_PEER_RESET, other, 0, 0));
        wait_ms(10);
    }
    wait_ms(300);
    ck_assert(world_inject(w, WORLD_KILL, 6 - leader - other, 0, 400 * SIM_MS));  // It would be a witness.
    wait_ms(20);
    ck_assert(world_inject(w, WORLD_PAUSE, other, 0, LONG_NS));
    ck_assert(world_inject(w, WORLD_CUT_OFF, other, 0, LONG_NS));
    const uint64_t began = now_ms();
    json_t *answer = ask(leader, world_request("add_user", "new", "secret", NULL));
    ck_assert_int_eq(json_integer_value(json_object_get(answer, "exit")), 0);
    json_decref(answer);
    ck_assert_uint_ge(now_ms() - began, 2000);
}
END_TEST

// The next leader sees the other node's process end, and misses that a new one starts and gets a lease.
START_TEST(the_end_of_an_earlier_process_does_not_end_a_lease)
{
    struct world *w = fixture.world;
    ck_assert(world_inject(w, WORLD_KILL, other, 0, 300 * SIM_MS));
    wait_ms(200);
    ck_assert(world_inject(w, WORLD_CUT_OFF, healthy, 0, 2 * SIM_S));
    wait_ms(1990);
    ck_assert(world_holds_lease(w, other));
    ck_assert(world_inject(w, WORLD_CUT_OFF, other, 0, LONG_NS));
    wait_ms(200 + 100 * (uint64_t)_i);
    ck_assert(world_inject(w, WORLD_KILL, leader, 0, 50 * SIM_MS));
    change(world_request("add_user", "new", "secret", NULL));
    ck_assert(!world_holds_lease(w, other));
}
END_TEST

static void add_user_and_list_it_on_other(void)
{
    char name[24];
    snprintf(name, sizeof(name), "%llu", (unsigned long long)now_ms());
    json_decref(ask(leader, world_request("add_user", name, "secret", NULL)));
    json_decref(ask(other, world_request("list_user_permissions", name, NULL)));
}

// Only a sender gets a reset. So when the cut ends, the node drops connections that its peers still hold.
START_TEST(a_short_cut_by_resets_does_not_pass_for_the_end_of_a_process)
{
    struct world *w = fixture.world;
    world_reject_at_cuts(w);
    world_set_link(w, other, 0,
                   (struct world_link){.bits_per_s = 1000000000, .delay_ns = (SIM_MS / 2) << _i});
    for (uint64_t cut_ms = 20; cut_ms < 200; cut_ms += 12) {
        wait_ms(18000);  // It holds a lease again.
        ck_assert(world_inject(w, WORLD_CUT_OFF, other, 0, cut_ms * SIM_MS));
        add_user_and_list_it_on_other();
    }
}
END_TEST

// The paused node notices nothing, so it keeps its lease.
START_TEST(a_close_by_a_bridge_does_not_end_a_lease)
{
    world_reject_at_cuts(fixture.world);
    world_break_link_for_good(fixture.world, leader, other);
    wait_ms(10000 + 37 * (uint64_t)_i);
    ck_assert_uint_eq(world_metadata_leader(fixture.world), leader);
    ck_assert(world_inject(fixture.world, WORLD_PAUSE, other, 0, LONG_NS));
    ck_assert(world_inject(fixture.world, WORLD_CUT_OFF, other, 0, LONG_NS));
    ck_assert_uint_ge(bind_ms(), 1800);
}
END_TEST

START_TEST(a_slow_holder_stops_delaying_changes_and_gets_its_lease_back_when_it_is_well)
{
    struct world *w = fixture.world;
    ck_assert(_i ? world_stutter(w, other, 600 * SIM_MS, 50 * SIM_MS, 12 * SIM_S)
                 : world_stall_thread(w, other, "meta", 12 * SIM_S));
    wait_ms(100);
    ck_assert_uint_le(bind_ms(), _i ? 650 : 60);
    for (int i = 0; i < 50; i++) {
        wait_ms(200);
        ck_assert_uint_le(bind_ms(), PROMPT_MS);
    }
    wait_ms(90000);  // It has also counted as a slow node.
    ck_assert(world_inject(w, WORLD_CUT_OFF, other, 0, SIM_S));
    const uint64_t began = now_ms();
    json_decref(ask(other, world_request("list_users", NULL)));
    ck_assert_uint_le(now_ms() - began, PROMPT_MS);
}
END_TEST

START_TEST(a_silent_leader_delays_a_change_by_an_election_and_a_lease)
{
    wait_ms(61 * (uint64_t)_i);
    ck_assert(world_inject(fixture.world, WORLD_PAUSE, leader, 0, LONG_NS));
    ck_assert_uint_le(bind_ms(), ELECTION_MS + LEASE_WAIT_MS);
    ck_assert_uint_le(bind_ms(), PROMPT_MS);
}
END_TEST

// ---- requests that change no metadata ----

enum { QUEUE, EXCHANGE, BINDING, OBJECTS, PASSIVE_QUEUE = OBJECTS, PASSIVE_EXCHANGE, DECLARATIONS };

// Returns how the answer begins.
static struct span send_declaration(struct peer *p, int kind, const char *name)
{
    if (kind == BINDING) {
        send_bind(p, name);
        return span_of("\x00\x32\x00\x15", 4);
    }
    if (kind == QUEUE || kind == PASSIVE_QUEUE) {
        const struct amqp_queue_declare queue = {
            .queue = span_str(name), .durable = true, .passive = kind == PASSIVE_QUEUE};
        amqp_send_queue_declare(&p->out, 1, &queue);
        send_now(p);
        return span_of("\x00\x32\x00\x0b", 4);
    }
    const struct amqp_exchange_declare exchange = {
        .exchange = span_str(name), .type = span_str("direct"), .passive = kind == PASSIVE_EXCHANGE};
    amqp_send_exchange_declare(&p->out, 1, &exchange);
    send_now(p);
    return span_of("\x00\x28\x00\x0b", 4);
}

static void begin_change_that_waits(int kind)
{
    struct peer *p = peer_open_at(healthy, DIALECT_AMQP09, 0);
    ck_assert(world_inject(fixture.world, WORLD_PAUSE, other, 0, LONG_NS));
    send_declaration(p, kind, "new");
    wait_ms(100);
}

START_TEST(a_declaration_waits_only_if_what_it_finds_is_new)
{
    ms_until(client, send_declaration(client, _i % OBJECTS, "old"));
    begin_change_that_waits(_i % OBJECTS);
    ck_assert_uint_le(ms_until(client, send_declaration(client, _i, "old")), PROMPT_MS);
    ck_assert_uint_ge(ms_until(client, send_declaration(client, _i, "new")), 1800);
}
END_TEST

static json_t *put_request(int kind, const char *name)
{
    static const char *const VERBS[] = {"put_queue", "put_exchange", "put_binding"};
    static const char *const FIELDS[] = {
        "\"durable\":true,\"name\"", "\"type\":\"direct\",\"durable\":false,\"name\"",
        "\"source\":\"amq.topic\",\"destination\":\"q\",\"destination_type\":\"queue\",\"routing_key\""};
    json_t *request = world_request(VERBS[kind], NULL);
    json_object_set_new(request, "body", json_sprintf("{%s:\"%s\"}", FIELDS[kind], name));
    return request;
}

static uint64_t put_ms(int kind, const char *name)
{
    const uint64_t began = now_ms();
    change(put_request(kind, name));
    return now_ms() - began;
}

START_TEST(a_put_waits_only_if_its_object_is_new)
{
    const int kind = _i % OBJECTS;
    put_ms(kind, "old");
    begin_change_that_waits(kind);
    ck_assert_uint_le(put_ms(kind, "old"), PROMPT_MS);
    ck_assert_uint_ge(put_ms(kind, _i < OBJECTS ? "new" : "absent"), 1800);
}
END_TEST

START_TEST(a_put_of_what_exists_does_not_wait_for_the_leader)
{
    put_ms(_i, "old");
    ck_assert(world_inject(fixture.world, WORLD_PAUSE, leader, 0, LONG_NS));
    ck_assert_uint_le(put_ms(_i, "old"), PROMPT_MS);
}
END_TEST

START_TEST(a_put_of_something_new_is_refused_although_the_lease_outlasts_the_majority)
{
    const uint32_t node = _i < OBJECTS ? healthy : leader;
    wait_ms(100);
    ck_assert(world_inject(fixture.world, WORLD_CUT_OFF, node, 0, LONG_NS));
    json_t *answer = answer_of(node, put_request(_i % OBJECTS, "new"));
    ck_assert_pstr_eq(json_string_value(json_object_get(answer, "outcome")), "refused");
    json_decref(answer);
}
END_TEST

// Returns how the answer begins.
static struct span send_deletion(struct peer *p, int kind, const char *name)
{
    static const char *const ANSWERS[] = {"\x00\x32\x00\x29", "\x00\x28\x00\x15", "\x00\x32\x00\x33"};
    if (kind == QUEUE) {
        amqp_send_queue_delete(&p->out, 1, &(struct amqp_queue_delete){.queue = span_str(name)});
    } else if (kind == EXCHANGE) {
        amqp_send_exchange_delete(&p->out, 1, &(struct amqp_exchange_delete){.exchange = span_str(name)});
    } else {
        const struct amqp_queue_unbind binding = {
            .queue = span_str("q"), .exchange = span_str("amq.topic"), .routing_key = span_str(name)};
        amqp_send_queue_unbind(&p->out, 1, &binding);
    }
    send_now(p);
    return span_of(ANSWERS[kind], 4);
}

START_TEST(a_deletion_waits_only_if_another_node_may_still_have_the_object)
{
    const int kind = _i % OBJECTS;
    struct peer *first = peer_open_at(healthy, DIALECT_AMQP09, 0);
    ms_until(client, send_declaration(client, kind, "old"));
    begin_change_that_waits(kind);
    if (_i >= OBJECTS) {  // The binding goes with its queue.
        send_deletion(first, kind == BINDING ? QUEUE : kind, kind == BINDING ? "q" : "old");
        wait_ms(PROMPT_MS);
    }
    ck_assert_uint_le(ms_until(client, send_deletion(client, kind, "absent")), PROMPT_MS);
    ck_assert_uint_ge(ms_until(client, send_deletion(client, kind, "old")), 1800);
}
END_TEST

START_TEST(verbs_for_messages_wait_neither_for_the_leader_nor_for_a_change)
{
    amqp09_declare(client, "target", "classic", 0);
    if (_i) {
        begin_change_that_waits(BINDING);
    } else {
        ck_assert(world_inject(fixture.world, WORLD_PAUSE, leader, 0, LONG_NS));
    }
    json_t *requests[] = {world_request("get_messages", NULL),
                          world_request("purge_queue", "q", NULL),
                          world_request("delete_messages", "q", "--all", NULL),
                          world_request("move_messages", "q", "target", "--all", NULL),
                          world_request("redrive", "q", NULL),
                          world_request("pause_queue", "q", NULL),
                          world_request("resume_queue", "q", NULL),
                          world_request("reset_node_auth_attempt_metrics", NULL)};
    const char *get = "{\"queue\":\"q\",\"count\":1,\"ackmode\":\"ack_requeue_false\",\"encoding\":\"auto\"}";
    json_object_set_new(requests[0], "body", json_string(get));
    for (size_t i = 0; i < sizeof(requests) / sizeof(requests[0]); i++) {
        const uint64_t began = now_ms();
        change(requests[i]);
        ck_assert_msg(now_ms() - began <= PROMPT_MS, "request %zu took %d ms", i, (int)(now_ms() - began));
    }
}
END_TEST

START_TEST(doctor_and_listings_of_clients_do_not_wait_for_a_lagging_node)
{
    static const char *const VERBS[] = {"doctor", "doctor", "list_connections", "list_consumers"};
    make_other_lag(LAG_APPLYING);
    bind_ms();
    const uint64_t began = now_ms();
    json_decref(ask(_i == 0 ? other : healthy, world_request(VERBS[_i], NULL)));
    ck_assert_uint_le(now_ms() - began, 100);
}
END_TEST

// ---- what goes on after an answer ----

START_TEST(await_settled_waits_for_an_election)
{
    amqp09_declare(peer_open_at(other, DIALECT_AMQP09, 0), "there", _i ? "stream" : "quorum", 0);
    ck_assert_uint_eq(world_queue_leader(fixture.world, "/", "there"), other);
    ck_assert(world_inject(fixture.world, WORLD_POWER_CUT, other, 0, LONG_NS));
    change(world_request("await_settled", NULL));
    const uint32_t elected = world_queue_leader(fixture.world, "/", "there");
    ck_assert(elected == leader || elected == healthy);
}
END_TEST

START_TEST(await_settled_names_what_does_not_settle)
{
    ck_assert(_i ? world_inject(fixture.world, WORLD_CUT_OFF, other, 0, LONG_NS)
                 : world_stall_thread(fixture.world, other, "meta", LONG_NS));
    bind_ms();
    json_t *answer = answer_of(_i ? other : healthy, world_request("await_settled", "--timeout=3", NULL));
    ck_assert_int_eq(json_integer_value(json_object_get(answer, "exit")), 75);
    const char *error = json_string_value(json_object_get(answer, "error"));
    ck_assert_msg(strstr(error, "has not settled"), "%s", error);
    ck_assert(strstr(error, world_node_name(fixture.world, other)));
    json_decref(answer);
}
END_TEST

int main(void)
{
    Suite *suite = suite_create("standing_leases");
    TCase *quick = add_part(suite, "quick", 60), *rest = add_long_part(suite, "rest", 60);
    tcase_add_checked_fixture(quick, set_up, fixture_end);
    tcase_add_checked_fixture(rest, set_up, fixture_end);
    tcase_add_loop_test(quick, a_login_through_a_lagging_node_needs_the_new_password, 0,
                        LAGS * DIALECTS_COUNT);
    tcase_add_loop_test(quick, a_listing_on_a_lagging_node_shows_the_change, 0, LAGS);
    tcase_add_loop_test(quick, an_open_connection_on_a_lagging_node_has_lost_its_permission, 0, LAGS);
    tcase_add_test(quick, a_bind_that_finds_the_binding_made_keeps_the_same_promise);
    tcase_add_test(quick, health_checks_do_not_wait_on_a_lagging_node);
    tcase_add_loop_test(quick, publishes_do_not_notice_the_metadata_leader, 0, TROUBLES * DIALECT_STREAM);
    tcase_add_loop_test(quick, a_node_that_was_late_does_not_wait_for_a_frozen_leader, 0,
                        2 * RECENT_TROUBLES);
    tcase_add_loop_test(quick, nor_for_one_that_freezes_in_the_middle_of_a_commit, 0, 2 * COMMIT_STEPS);
    tcase_add_loop_test(quick, publishes_do_not_wait_behind_a_declaration_that_needs_the_frozen_leader, 0,
                        DIALECT_STREAM * COMMIT_STEPS);
    tcase_add_loop_test(quick, a_change_that_was_answered_just_before_the_freeze_is_known_without_a_lease, 0,
                        2 * COMMIT_STEPS);
    tcase_add_loop_test(quick, the_other_nodes_tell_a_late_node_of_what_it_has_missed, 0, 2);
    tcase_add_loop_test(quick, the_end_of_a_process_ends_its_lease, 0, 2);
    tcase_add_loop_test(quick, a_worker_that_is_the_last_to_stop_has_no_lease, 0, STOP_POLLS);
    tcase_add_loop_test(quick, a_node_that_is_cut_off_delays_changes_once, 0, 2);
    tcase_add_test(quick, a_close_before_a_reconnect_is_no_sign_that_a_node_has_ended);
    tcase_add_loop_test(quick, the_end_of_an_earlier_process_does_not_end_a_lease, 0, 10);
    add_sweep(quick, rest, a_short_cut_by_resets_does_not_pass_for_the_end_of_a_process, 5, 5);
    tcase_add_loop_test(quick, a_close_by_a_bridge_does_not_end_a_lease, 0, 3);
    tcase_add_loop_test(quick, a_slow_holder_stops_delaying_changes_and_gets_its_lease_back_when_it_is_well,
                        0, 2);
    tcase_add_loop_test(quick, a_silent_leader_delays_a_change_by_an_election_and_a_lease, 0, 4);
    tcase_add_loop_test(quick, a_declaration_waits_only_if_what_it_finds_is_new, 0, DECLARATIONS);
    tcase_add_loop_test(quick, a_put_waits_only_if_its_object_is_new, 0, 2 * OBJECTS);
    tcase_add_loop_test(quick, a_put_of_what_exists_does_not_wait_for_the_leader, 0, OBJECTS);
    tcase_add_loop_test(quick, a_put_of_something_new_is_refused_although_the_lease_outlasts_the_majority, 0,
                        2 * OBJECTS);
    tcase_add_loop_test(quick, a_deletion_waits_only_if_another_node_may_still_have_the_object, 0,
                        2 * OBJECTS);
    tcase_add_loop_test(quick, verbs_for_messages_wait_neither_for_the_leader_nor_for_a_change, 0, 2);
    tcase_add_loop_test(quick, doctor_and_listings_of_clients_do_not_wait_for_a_lagging_node, 0, 4);
    tcase_add_loop_test(quick, await_settled_waits_for_an_election, 0, 2);
    tcase_add_loop_test(quick, await_settled_names_what_does_not_settle, 0, 2);
    return run_parts(suite);
}
