// SPDX-License-Identifier: Apache-2.0
// links: node/base proto consensus/peer gen
// Links between nodes over real loopback sockets: up and down, who is let in, blank nodes.
#include "consensus/peer/peer_internal.h"
#include "tests/unit/consensus/peer_fixture.h"
#include <dlfcn.h>
#include <netdb.h>

// ---- tests: up and down ------------------------------------------------------------------------------------------

START_TEST(two_nodes_greet_on_all_lanes_and_call_each_other_alive)
{
    pair_start();
    for (int lane = 0; lane < LANE_COUNT; lane++) {
        ck_assert_uint_eq(nodes[0].resets[2][lane], 1);
    }
    ck_assert_uint_eq(nodes[0].incarnation[2], 1);
    ck_assert_uint_eq(metrics_of(0).links_open, 2 * LANE_COUNT);
}
END_TEST

static bool is_0_heard_and_hears(void)
{
    return is_pair_up(1, 0) && nodes[0].beats_seen >= 3;
}

START_TEST(upcalls_that_are_set_late_are_told_of_the_nodes_and_lanes_that_are_there)
{
    node_start(0);
    node_start(1);
    peer_net_set_upcalls(nodes[0].net, NULL);  // A member that waits for room before it has anybody to tell.
    introduce_all(2);
    ck_assert(run_until(is_0_heard_and_hears, PATIENCE_MS));
    peer_net_set_upcalls(nodes[0].net, &nodes[0].upcalls);
    ck_assert(run_until(is_01_up, PATIENCE_MS));
    for (int lane = 0; lane < LANE_COUNT; lane++) {
        ck_assert_uint_eq(nodes[0].resets[2][lane], 1);
    }
    ck_assert_uint_eq(nodes[0].incarnation[2], 1);
}
END_TEST

static bool has_0_seen_many_beats(void)
{
    return nodes[0].beats_seen >= 2 * 12;
}

// The time is that of the nodes' clock, which must have been slowed before node 1 went.
static void await_1_dead_within_50_ms(void)
{
    const uint64_t from = nodes_now_ns(NULL);
    ck_assert(run_until(is_1_dead, PATIENCE_MS));
    ck_assert_uint_lt(nodes_now_ns(NULL) - from, 50000000);
    clock_slow_down(1);
}

static void stop_1(void)
{
    clock_slow_down(200);
    node_stop(1);
    await_1_dead_within_50_ms();
}

START_TEST(three_nodes_make_a_full_mesh_and_beat)
{
    const uint64_t from = nodes_now_ns(NULL);
    for (int i = 0; i < NODES; i++) {
        node_start(i);
    }
    introduce_all(NODES);
    ck_assert(run_until(is_mesh_up, PATIENCE_MS));
    ck_assert(run_until(has_0_seen_many_beats, PATIENCE_MS));
    // Each of two peers sends one beat per period, and a few more while the links open.
    ck_assert_uint_le(nodes[0].beats_seen, 2 * ((nodes_now_ns(NULL) - from) / LIVENESS_BEAT_NS + 9));
}
END_TEST

START_TEST(a_node_that_closes_and_refuses_is_dead_within_50_ms)
{
    pair_start();
    clock_slow_down(200);
    node_kill(1);
    await_1_dead_within_50_ms();
    struct net *net = peer_net_net(nodes[0].net);
    ck_assert(!net->is_connected(net, 2, LANE_LOG));
    ck_assert_int_eq(send_raw(0, 1, LANE_LOG, 0, 10, false), RC_NOT_CONNECTED);
}
END_TEST

START_TEST(a_restarted_node_is_alive_again_under_its_new_incarnation_and_lanes_are_reset)
{
    pair_start();
    stop_1();
    node_start_with(1, "secret", 2, false);
    introduce(1, 0);
    ck_assert(run_until(is_01_up, PATIENCE_MS));
    ck_assert_uint_eq(nodes[0].incarnation[2], 2);
    ck_assert_uint_eq(nodes[0].deaths[2], 1);
    for (int lane = 0; lane < LANE_COUNT; lane++) {
        ck_assert_uint_eq(nodes[0].resets[2][lane], 2);
    }
}
END_TEST

static bool has_0_reopened_all_lanes(void)
{
    for (int lane = 0; lane < LANE_COUNT; lane++) {
        if (nodes[0].resets[2][lane] != 2) {
            return false;
        }
    }
    return true;
}

// A peer that takes us for dead closes all our links, and during a cut we may hear of only one of them.
START_TEST(a_new_control_link_replaces_the_idle_links_that_may_be_half_open)
{
    pair_start();
    link_lost(peer_find(nodes[1].net, nodes[0].self.name)->lanes[LANE_CONTROL].in);
    ck_assert(run_until(has_0_reopened_all_lanes, PATIENCE_MS));
    ck_assert(run_until(is_01_up, PATIENCE_MS));
}
END_TEST

// Its configuration gives it another port or host: the record that the others have of it does not change with that.
START_TEST(a_member_that_comes_back_at_another_address_is_reached_there)
{
    pair_start();
    char recorded[64];
    snprintf(recorded, sizeof(recorded), "127.0.0.1:%u", nodes[1].port);
    stop_1();
    nodes[1].port = 0;
    node_start_with(1, "secret", 2, false);
    introduce(1, 0);
    ck_assert(run_until(is_01_up, PATIENCE_MS));
    // The metadata store tells it again, and the links break.
    ck_assert_int_eq(peer_net_add(nodes[0].net, nodes[1].self.name, recorded, 2, NULL), RC_OK);
    node_stop(1);
    node_start_with(1, "secret", 3, false);
    introduce(1, 0);
    ck_assert(run_until(is_01_up, PATIENCE_MS));
}
END_TEST

static bool has_0_reopened_the_log_lane(void)
{
    return nodes[0].resets[2][LANE_LOG] == 2;
}

// A node that starts may reach a peer that has moved before it has replayed the record with the former address.
START_TEST(lanes_are_dialled_where_the_control_link_is_open)
{
    pair_start();
    node_start(2);
    char former[64];
    snprintf(former, sizeof(former), "127.0.0.1:%u", nodes[2].port);
    ck_assert_int_eq(peer_net_add(nodes[0].net, nodes[1].self.name, former, 2, NULL), RC_OK);
    link_lost(peer_find(nodes[0].net, nodes[1].self.name)->lanes[LANE_LOG].out);
    ck_assert(run_until(has_0_reopened_the_log_lane, PATIENCE_MS));
    ck_assert_uint_eq(nodes[0].resets[2][LANE_CONTROL], 1);
}
END_TEST

// As addresses are given out again: what answers at the old one is a node, but another.
START_TEST(a_member_whose_former_address_has_gone_to_another_node_is_looked_for_again)
{
    pair_start();
    stop_1();
    nodes[2].port = nodes[1].port;
    node_start(2);
    run_until(never, 1000);
    nodes[1].port = 0;
    node_start_with(1, "secret", 2, false);
    introduce(1, 0);
    ck_assert(run_until(is_01_up, PATIENCE_MS));
}
END_TEST

START_TEST(a_process_killed_under_load_is_dead_within_50_ms)
{
    node_start(0);
    const pid_t child = node_1_fork();
    ck_assert(run_until(is_0_up, PATIENCE_MS));
    struct net *net = peer_net_net(nodes[0].net);
    for (uint64_t i = 0; i < 200; i++) {
        (void)!send_raw(0, 1, LANE_LOG, i, 100000, false);  // Full lanes are part of it.
        net->flush(net);
        uv_run(&loop, UV_RUN_NOWAIT);
    }
    ck_assert_int_eq(kill(child, SIGKILL), 0);
    int status;
    ck_assert_int_eq(waitpid(child, &status, 0), child);  // The kernel has closed its files.
    clock_slow_down(200);
    await_1_dead_within_50_ms();
}
END_TEST

START_TEST(the_only_peer_is_dialled_until_it_is_back_however_long_it_refused)
{
    pair_start();
    stop_1();
    run_until(never, 1200);
    node_start_with(1, "secret", 2, false);  // It knows of nobody: it does not dial.
    ck_assert(run_until(is_01_up, PATIENCE_MS));
}
END_TEST

static bool has_0_dialled_often(void)
{
    return metrics_of(0).dials >= 3;
}

// A listener whose backlog is full: the kernel drops what else comes.
struct silence {
    int fds[5];
    char address[64];
};

static void silence_begin(struct silence *q)
{
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof(at);
    q->fds[0] = socket(AF_INET, SOCK_STREAM, 0);
    ck_assert_int_eq(bind(q->fds[0], (struct sockaddr *)&at, len), 0);
    ck_assert_int_eq(listen(q->fds[0], 0), 0);
    ck_assert_int_eq(getsockname(q->fds[0], (struct sockaddr *)&at, &len), 0);
    for (int i = 1; i < 5; i++) {
        q->fds[i] = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
        ck_assert(connect(q->fds[i], (struct sockaddr *)&at, len) == 0 || errno == EINPROGRESS);
    }
    snprintf(q->address, sizeof(q->address), "127.0.0.1:%u", ntohs(at.sin_port));
}

static void silence_end(struct silence *q)
{
    for (int i = 4; i >= 0; i--) {
        close(q->fds[i]);
    }
}

START_TEST(a_dial_that_nobody_answers_ends_after_its_time_and_is_made_again)
{
    struct silence q;
    silence_begin(&q);
    node_start(0);
    ck_assert_int_eq(peer_net_add(nodes[0].net, "silent@localhost", q.address, 0, NULL), RC_OK);
    ck_assert(run_until(has_0_dialled_often, PATIENCE_MS));
    silence_end(&q);
}
END_TEST

static bool is_other_address_next(void)
{
    const struct peer *p = peer_find(nodes[0].net, nodes[1].self.name);
    return p->is_own_address && !p->lanes[LANE_CONTROL].out;
}

// Of the two addresses that are tried in turn one may swallow what is sent to it.
START_TEST(a_node_that_is_back_is_reached_soon_though_one_of_its_addresses_is_silent)
{
    struct silence q;
    silence_begin(&q);
    pair_start();
    snprintf(nodes[1].self.address, sizeof(nodes[1].self.address), "%s", q.address);
    peer_net_set_self(nodes[1].net, &nodes[1].self);
    run_until(never, 50);
    node_stop(1);
    ck_assert(run_until(is_other_address_next, PATIENCE_MS));
    node_start_with(1, "secret", 2, false);
    snprintf(nodes[1].self.address, sizeof(nodes[1].self.address), "%s", q.address);
    peer_net_set_self(nodes[1].net, &nodes[1].self);
    introduce(1, 0);
    ck_assert(run_until(is_01_up, 2500));
    silence_end(&q);
}
END_TEST

START_TEST(a_removed_peer_is_disconnected_and_forgotten)
{
    pair_start();
    peer_net_remove(nodes[1].net, nodes[0].self.name);
    peer_net_remove(nodes[0].net, nodes[1].self.name);
    run_until(never, 50);
    struct net *net = peer_net_net(nodes[0].net);
    ck_assert(!net->is_connected(net, 2, LANE_CONTROL));
    ck_assert_int_eq(send_raw(0, 1, LANE_CONTROL, 0, 1, false), RC_NOT_CONNECTED);
}
END_TEST

START_TEST(a_name_is_looked_up_without_blocking)
{
    node_start(0);
    node_start(1);
    char address[64];
    snprintf(address, sizeof(address), "localhost:%u", nodes[1].port);
    ck_assert_int_eq(peer_net_add(nodes[0].net, nodes[1].self.name, address, 0, NULL), RC_OK);
    introduce(1, 0);
    ck_assert(run_until(is_01_up, PATIENCE_MS));
}
END_TEST

// As long as the name service takes: until the test ends.
static int slow_names[2];
int getaddrinfo(const char *restrict host, const char *restrict service, const struct addrinfo *restrict hints,
                struct addrinfo **restrict out)
{
    int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **) =
        (int (*)(const char *, const char *, const struct addrinfo *, struct addrinfo **))dlsym(RTLD_NEXT, "getaddrinfo");
    char byte;
    return host && strcmp(host, "slow") == 0 && read(slow_names[0], &byte, 1) == 0 ? EAI_AGAIN : real(host, service, hints, out);
}

START_TEST(nobody_waits_for_a_name_that_is_still_being_looked_up)
{
    ck_assert_int_eq(pipe(slow_names), 0);
    node_start(0);
    node_start(1);
    ck_assert_int_eq(peer_net_add(nodes[0].net, nodes[1].self.name, "slow:1", 0, NULL), RC_OK);
    run_until(never, 50);
    introduce_all(2);  // It has another address now.
    ck_assert(run_until(is_01_up, PATIENCE_MS));
    ck_assert_int_eq(peer_net_add(nodes[0].net, "x@y", "slow:1", 0, NULL), RC_OK);
    run_until(never, 50);
    node_stop(0);  // In time.
    close(slow_names[1]);
}
END_TEST

START_TEST(addresses_that_are_none_are_refused)
{
    node_start(0);
    static const char *const bad[] = {"", "host", "host:", ":1", "host:0", "host:65536", "host:1x", "host:-1"};
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
        ck_assert_msg(peer_net_add(nodes[0].net, "x@y", bad[i], 0, NULL) == RC_INVALID, "%s", bad[i]);
    }
    ck_assert_int_eq(peer_net_add(nodes[0].net, nodes[0].self.name, "127.0.0.1:1", 0, NULL), RC_INVALID);
}
END_TEST

// ---- tests: who is let in ----------------------------------------------------------------------------------------

static bool both_refuse(void)
{
    return refusal_of(0) && refusal_of(1);
}

START_TEST(a_wrong_secret_is_refused_and_named_on_both_sides)
{
    node_start(0);
    node_start_with(1, "Secret", 1, false);
    introduce_all(2);
    run_until(never, 400);
    ck_assert(run_until(both_refuse, PATIENCE_MS));
    ck_assert_int_eq(nodes[0].verdict[2], NODE_SUSPECT);
    ck_assert_uint_eq(metrics_of(0).links_open, 0);
    ck_assert_uint_eq(metrics_of(1).links_open, 0);
    ck_assert_ptr_nonnull(strstr(refusal_of(0), "secret"));
    ck_assert_ptr_nonnull(strstr(refusal_of(1), "secret"));
    ck_assert_uint_le(metrics_of(0).dials, 6);  // It does not hammer.
}
END_TEST

static void find_alive(void *ctx, const struct peer_info *p)
{
    *(bool *)ctx = p->verdict == NODE_ALIVE;
}

START_TEST(a_known_name_with_another_store_id_is_refused_with_the_cure)
{
    node_start(0);
    node_start(1);
    char address[64];
    uint8_t store[STORE_ID_BYTES] = {0xee};
    snprintf(address, sizeof(address), "127.0.0.1:%u", nodes[1].port);
    ck_assert_int_eq(peer_net_add(nodes[0].net, nodes[1].self.name, address, 2, store), RC_OK);
    introduce(1, 0);
    run_until(never, 300);
    ck_assert(run_until(both_refuse, PATIENCE_MS));
    ck_assert_uint_eq(nodes[0].deaths[2], 0);
    ck_assert_int_eq(nodes[0].verdict[2], NODE_SUSPECT);
    ck_assert_ptr_nonnull(strstr(refusal_of(0), "another store id"));
    ck_assert_ptr_nonnull(strstr(refusal_of(1), "Move it away and start the node"));
}
END_TEST

static bool is_1_named_alive(void)
{
    bool is_alive = false;
    peer_net_each(nodes[0].net, find_alive, &is_alive);
    return is_alive;
}
static bool is_1_back_as_3(void)
{
    struct net *net = peer_net_net(nodes[0].net);
    return nodes[0].verdict[3] == NODE_ALIVE && net->is_connected(net, 3, LANE_LOG);
}

// Node 0 was down while the cluster replaced a member's disk. It may need that member to learn of it.
START_TEST(a_member_that_was_replaced_meanwhile_is_accepted_under_its_higher_id)
{
    node_start(0);
    node_start(2);
    char address[64];
    uint8_t former_store[STORE_ID_BYTES] = {0xee};
    snprintf(address, sizeof(address), "127.0.0.1:%u", nodes[2].port);
    ck_assert_int_eq(peer_net_add(nodes[0].net, nodes[2].self.name, address, 2, former_store), RC_OK);
    introduce(2, 0);
    ck_assert(run_until(is_1_back_as_3, PATIENCE_MS));
    ck_assert_int_ne(nodes[0].verdict[2], NODE_ALIVE);
}
END_TEST

static bool is_1_connected(void)
{
    struct net *net = peer_net_net(nodes[0].net);
    return net->is_connected(net, 2, LANE_CONTROL);
}

// Law 2. The disk of node 2 is lost; what comes back under its name has no say in anything of node 2's.
START_TEST(a_blank_node_under_a_members_name_may_greet_but_is_not_that_member)
{
    pair_start();
    uint8_t former[STORE_ID_BYTES] = {2}, store[STORE_ID_BYTES] = {0xee};
    ck_assert_int_eq(peer_net_add(nodes[0].net, nodes[1].self.name, NULL, 2, former), RC_OK);
    node_stop(1);
    ck_assert(run_until(is_1_dead, PATIENCE_MS));
    node_start_with(1, "secret", 1, true);
    nodes[1].self.store_id[0] = 0xee;
    struct peer_hello self = nodes[1].self;
    node_stop(1);
    char listen_at[64];
    snprintf(listen_at, sizeof(listen_at), "127.0.0.1:%u", nodes[1].port);
    struct peer_net_config c = {.loop = &loop,
                                .clock = env_system_clock(),
                                .random = env_system_random,
                                .listen = listen_at,
                                .secret = span_str("secret"),
                                .self = self,
                                .upcalls = &nodes[1].upcalls};
    ck_assert_int_eq(peer_net_create(&c, &nodes[1].net), RC_OK);
    nodes[1].is_closed = false;
    introduce(1, 0);
    const uint64_t frames = nodes[0].frames;
    ck_assert(run_until(is_1_named_alive, PATIENCE_MS));
    ck_assert_int_eq(nodes[0].verdict[2], NODE_DEAD);
    ck_assert(!is_1_connected());
    // Told again by the metadata store, the former id changes nothing.
    ck_assert_int_eq(peer_net_add(nodes[0].net, nodes[1].self.name, NULL, 2, former), RC_OK);
    run_until(never, 100);
    ck_assert_int_eq(nodes[0].verdict[2], NODE_DEAD);
    ck_assert(!is_1_connected());
    // The cluster gives it an id of its own.
    ck_assert_int_eq(peer_net_add(nodes[0].net, nodes[1].self.name, NULL, 3, store), RC_OK);
    ck_assert(run_until(is_1_back_as_3, PATIENCE_MS));
    ck_assert_int_eq(nodes[0].verdict[2], NODE_DEAD);
    ck_assert_uint_eq(nodes[0].frames, frames);
}
END_TEST

// A member that was replaced behind our back: it lives, but under this id no longer.
START_TEST(a_member_whose_name_was_given_to_another_disk_is_dead)
{
    pair_start();
    uint8_t former[STORE_ID_BYTES] = {2}, store[STORE_ID_BYTES] = {0xee};
    ck_assert_int_eq(peer_net_add(nodes[0].net, nodes[1].self.name, NULL, 2, former), RC_OK);
    ck_assert_int_eq(peer_net_add(nodes[0].net, nodes[1].self.name, NULL, 3, store), RC_OK);
    ck_assert(run_until(is_1_dead, PATIENCE_MS));
    run_until(never, 200);
    ck_assert(!is_1_connected());
    ck_assert_int_eq(nodes[0].verdict[3], NODE_SUSPECT);
}
END_TEST

// CR-20. The copy knows the others' addresses, as its disk does.
START_TEST(a_copy_of_a_running_node_is_refused)
{
    pair_start();
    node_start(2);
    struct peer_hello copy = nodes[1].self;
    copy.incarnation++;
    node_stop(2);
    nodes[2].port = 0;
    char listen_at[64] = "127.0.0.1:0";
    struct peer_net_config c = {
        .loop = &loop,
        .clock = env_system_clock(),
        .random = env_system_random,
        .listen = listen_at,
        .secret = span_str("secret"),
        .self = copy,
    };
    ck_assert_int_eq(peer_net_create(&c, &nodes[2].net), RC_OK);
    nodes[2].is_closed = false;
    nodes[2].self = copy;
    introduce(2, 0);
    run_until(never, 400);
    ck_assert(run_until(is_2_refused, PATIENCE_MS));
    ck_assert_ptr_nonnull(strstr(refusal_of(2), "another process is alive"));
    ck_assert_uint_eq(nodes[0].deaths[2], 0);
    ck_assert(is_01_up());
}
END_TEST

START_TEST(members_of_different_clusters_refuse_each_other)
{
    node_start(0);
    node_start(1);
    nodes[1].self.cluster_id[0] = 8;
    peer_net_set_self(nodes[1].net, &nodes[1].self);
    introduce_all(2);
    run_until(never, 300);
    ck_assert(run_until(both_refuse, PATIENCE_MS));
    ck_assert_uint_eq(metrics_of(0).links_open, 0);
    ck_assert_ptr_nonnull(strstr(refusal_of(0), "different clusters"));
    ck_assert_ptr_nonnull(strstr(refusal_of(1), "different clusters"));
}
END_TEST

static void look_whether_awaited(void *ctx, const struct peer_info *p)
{
    *(bool *)ctx = p->is_awaiting_us;
}
static bool is_0_awaited(void)
{
    bool is_awaited = false;
    peer_net_each(nodes[0].net, look_whether_awaited, &is_awaited);
    return is_awaited;
}
static bool is_0_told_why_not(void)
{
    return refusal_of(0) && strstr(refusal_of(0), "not now");
}

START_TEST(a_member_that_wants_to_join_another_cluster_is_told_by_its_node_whether_it_may)
{
    node_start(0);
    node_start(1);
    nodes[1].self.cluster_id[0] = 8;
    peer_net_set_self(nodes[1].net, &nodes[1].self);
    introduce_all(2);
    run_until(never, 300);
    ck_assert(!is_0_awaited());  // It did not ask.

    nodes[1].admits = REFUSED_DENIED;
    snprintf(nodes[0].self.joins, sizeof(nodes[0].self.joins), "%s", nodes[1].self.name);
    peer_net_set_self(nodes[0].net, &nodes[0].self);
    ck_assert(run_until(is_0_told_why_not, PATIENCE_MS));
    ck_assert(!is_0_awaited());

    nodes[1].admits = REFUSED_NONE;
    ck_assert(run_until(is_0_awaited, PATIENCE_MS));
    ck_assert_uint_eq(metrics_of(0).links_open, 0);  // As long as it is in its old cluster.
}
END_TEST

// ---- tests: blank nodes ------------------------------------------------------------------------------------------

static const char *const names[NODES] = {"n1@localhost", "n2@localhost", "n3@localhost"};
static struct formation_decision form(int i)
{
    struct formation_decision d;
    peer_net_form(nodes[i].net, names, NODES, &d);
    return d;
}
static bool is_founding(void)
{
    return form(0).state == FORMATION_FOUND;
}
static bool is_joining(void)
{
    return form(1).state == FORMATION_JOIN && form(2).state == FORMATION_JOIN;
}
static bool has_join(void)
{
    return nodes[0].join.len > 0;
}
static bool has_reply(void)
{
    return nodes[1].join.len > 0;
}

static void become_member(int i)
{
    nodes[i].self.is_blank = false;
    nodes[i].self.cluster_id[0] = 9;
    nodes[i].self.node_id = (uint32_t)i + 1;
    peer_net_set_self(nodes[i].net, &nodes[i].self);
}

static bool waits_only_for_the_third(void)
{
    return strcmp(form(0).reason, "waiting for n3@localhost") == 0;
}

START_TEST(three_blank_nodes_form_a_cluster_and_learn_each_others_ids)
{
    node_start_with(0, "secret", 1, true);
    node_start_with(1, "secret", 1, true);
    introduce(0, 1);
    introduce(1, 0);
    ck_assert(run_until(waits_only_for_the_third, PATIENCE_MS));
    ck_assert_int_eq(form(0).state, FORMATION_WAIT);
    node_start_with(2, "secret", 1, true);
    introduce_all(NODES);
    ck_assert(run_until(is_founding, PATIENCE_MS));
    ck_assert_int_eq(form(1).state, FORMATION_WAIT);
    become_member(0);
    ck_assert(run_until(is_joining, PATIENCE_MS));
    ck_assert_str_eq(form(2).via, "n1@localhost");

    struct join_request q = {.token = 3, .store_id = {2}};
    snprintf(q.name, sizeof(q.name), "%s", names[1]);
    struct buf b;
    buf_init(&b);
    join_request_encode(&b, &q);
    ck_assert_int_eq(peer_net_send_named(nodes[1].net, names[0], FRAME_JOIN, buf_span(&b)), RC_OK);
    ck_assert(run_until(has_join, PATIENCE_MS));
    ck_assert_str_eq(nodes[0].joiner, names[1]);
    ck_assert(span_equal(buf_span(&nodes[0].join), buf_span(&b)));
    ck_assert_int_eq(peer_net_send_named(nodes[0].net, names[1], FRAME_JOIN_REPLY, buf_span(&b)), RC_OK);
    ck_assert(run_until(has_reply, PATIENCE_MS));
    buf_deinit(&b);

    become_member(1);
    become_member(2);
    ck_assert(run_until(is_mesh_up, PATIENCE_MS));
    ck_assert_uint_eq(nodes[1].resets[3][LANE_LOG], 1);
}
END_TEST

int main(void)
{
    Suite *s = suite_create("peer links");
    TCase *c = tcase_create("links");
    tcase_add_checked_fixture(c, setup, teardown);
    tcase_set_timeout(c, 60);
    tcase_add_test(c, two_nodes_greet_on_all_lanes_and_call_each_other_alive);
    tcase_add_test(c, upcalls_that_are_set_late_are_told_of_the_nodes_and_lanes_that_are_there);
    tcase_add_test(c, three_nodes_make_a_full_mesh_and_beat);
    tcase_add_test(c, a_node_that_closes_and_refuses_is_dead_within_50_ms);
    tcase_add_test(c, a_new_control_link_replaces_the_idle_links_that_may_be_half_open);
    tcase_add_test(c, a_restarted_node_is_alive_again_under_its_new_incarnation_and_lanes_are_reset);
    tcase_add_test(c, a_member_that_comes_back_at_another_address_is_reached_there);
    tcase_add_test(c, lanes_are_dialled_where_the_control_link_is_open);
    tcase_add_test(c, a_member_whose_former_address_has_gone_to_another_node_is_looked_for_again);
    tcase_add_test(c, a_process_killed_under_load_is_dead_within_50_ms);
    tcase_add_test(c, the_only_peer_is_dialled_until_it_is_back_however_long_it_refused);
    tcase_add_test(c, a_dial_that_nobody_answers_ends_after_its_time_and_is_made_again);
    tcase_add_test(c, a_node_that_is_back_is_reached_soon_though_one_of_its_addresses_is_silent);
    tcase_add_test(c, a_removed_peer_is_disconnected_and_forgotten);
    tcase_add_test(c, a_name_is_looked_up_without_blocking);
    tcase_add_test(c, nobody_waits_for_a_name_that_is_still_being_looked_up);
    tcase_add_test(c, addresses_that_are_none_are_refused);
    tcase_add_test(c, a_wrong_secret_is_refused_and_named_on_both_sides);
    tcase_add_test(c, a_known_name_with_another_store_id_is_refused_with_the_cure);
    tcase_add_test(c, a_member_that_was_replaced_meanwhile_is_accepted_under_its_higher_id);
    tcase_add_test(c, a_blank_node_under_a_members_name_may_greet_but_is_not_that_member);
    tcase_add_test(c, a_member_whose_name_was_given_to_another_disk_is_dead);
    tcase_add_test(c, a_copy_of_a_running_node_is_refused);
    tcase_add_test(c, members_of_different_clusters_refuse_each_other);
    tcase_add_test(c, a_member_that_wants_to_join_another_cluster_is_told_by_its_node_whether_it_may);
    tcase_add_test(c, three_blank_nodes_form_a_cluster_and_learn_each_others_ids);
    suite_add_tcase(s, c);
    SRunner *r = srunner_create(s);
    srunner_run_all(r, CK_NORMAL);
    int failed = srunner_ntests_failed(r);
    srunner_free(r);
    return failed != 0;
}
