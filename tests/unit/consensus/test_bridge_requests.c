// SPDX-License-Identifier: Apache-2.0
// links: node/base proto consensus/peer gen
// A node bridges only for a peer that has signed the request, and only once for each request.
#include "consensus/peer/peer_internal.h"
#include "tests/unit/consensus/peer_fixture.h"
#include "tests/unit/suite.h"

// ---- helpers ----

static struct bridge_key *key_of_n2_at_n1(void)
{
    return &peer_find(nodes[1].net, "n1@localhost")->lanes[LANE_CONTROL].out->bridge_key;
}

static struct bridge_request signed_request(uint32_t to_node, uint32_t slot)
{
    struct bridge_request r = {.from_node = 2, .to_node = to_node, .slot = slot};
    bridge_request_sign(&r, key_of_n2_at_n1());
    return r;
}

static void start_mesh(void)
{
    for (int i = 0; i < NODES; i++) {
        node_start(i);
    }
    introduce_all(NODES);
    ck_assert(run_until(is_mesh_up, PATIENCE_MS));
}

static int asking_fd;
static uint8_t reply[64];
static ssize_t reply_len;

static bool has_replied(void)
{
    reply_len = recv(asking_fd, reply, sizeof(reply), MSG_DONTWAIT | MSG_PEEK);
    return reply_len >= 0 || errno != EAGAIN;
}

enum { CLOSED = -1 };

// Asks the first node. Returns its answer or CLOSED, and leaves the socket in `asking_fd`.
static int ask(const struct bridge_request *r)
{
    const struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(nodes[0].port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    asking_fd = socket(AF_INET, SOCK_STREAM, 0);
    ck_assert_int_eq(connect(asking_fd, (const struct sockaddr *)&address, sizeof(address)), 0);
    struct buf out = {0};
    bridge_request_encode(&out, r);
    ck_assert_int_eq(send(asking_fd, out.ptr, out.len, MSG_NOSIGNAL), (ssize_t)out.len);
    buf_deinit(&out);
    ck_assert(run_until(has_replied, PATIENCE_MS));
    if (reply_len <= 0) {
        return CLOSED;
    }
    struct frame f;
    size_t size = 0;
    enum bridge_answer answer = BRIDGE_UNAVAILABLE;
    ck_assert_int_eq(frame_decode(span_of(reply, (size_t)reply_len), &f, &size), RC_OK);
    ck_assert_int_eq(bridge_answer_decode(f.envelope, &answer), RC_OK);
    return (int)answer;
}

static bool has_no_tunnel(void)
{
    return metrics_of(0).tunnels == 0;
}

static bool is_third_dead(void)
{
    return nodes[0].verdict[3] == NODE_DEAD;
}

// ---- tests ----

START_TEST(a_request_is_served_once_and_replaces_the_one_for_the_same_link)
{
    start_mesh();
    const struct bridge_request first = signed_request(3, 0), second = signed_request(3, 0);
    ck_assert_int_eq(ask(&first), BRIDGE_CONNECTED);
    ck_assert_int_eq(ask(&first), CLOSED);
    ck_assert_int_eq(ask(&second), BRIDGE_CONNECTED);
    ck_assert_uint_eq(metrics_of(0).tunnels, 1);
    close(asking_fd);
    ck_assert(run_until(has_no_tunnel, PATIENCE_MS));
}
END_TEST

START_TEST(a_request_that_was_changed_or_names_no_link_is_not_served)
{
    start_mesh();
    struct bridge_request requests[6];
    for (size_t i = 0; i < 5; i++) {
        requests[i] = signed_request(3, 0);
    }
    requests[0].mac[31] ^= 1;
    requests[1].number += 100;
    requests[2].slot = 1;
    requests[3].from_node = 9;
    requests[4].to_node = 1;
    requests[5] = signed_request(3, PEER_LANES);
    for (size_t i = 0; i < 6; i++) {
        ck_assert_int_eq(ask(&requests[i]), CLOSED);
    }
    ck_assert(has_no_tunnel());
    ck_assert(is_mesh_up());
}
END_TEST

START_TEST(the_answer_tells_an_unknown_node_from_a_dead_one)
{
    start_mesh();
    const struct bridge_request unknown = signed_request(9, 0), dead = signed_request(3, 0);
    ck_assert_int_eq(ask(&unknown), BRIDGE_UNAVAILABLE);
    node_stop(2);
    ck_assert(run_until(is_third_dead, PATIENCE_MS));
    ck_assert_int_eq(ask(&dead), BRIDGE_REFUSED);
}
END_TEST

START_TEST(requests_may_arrive_up_to_63_places_late)
{
    struct bridge_key dialler = {.bytes = {1}}, bridge = dialler;
    struct bridge_request requests[65];
    for (size_t i = 0; i < 65; i++) {
        requests[i] = (struct bridge_request){.from_node = 1, .to_node = 2};
        bridge_request_sign(&requests[i], &dialler);
    }
    for (size_t i = 64; i > 0; i--) {
        ck_assert(bridge_request_accept(&requests[i], &bridge));
        ck_assert(!bridge_request_accept(&requests[i], &bridge));
    }
    ck_assert(!bridge_request_accept(&requests[0], &bridge));
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("requests");
    tcase_add_checked_fixture(tests, setup, teardown);
    tcase_set_timeout(tests, 60);
    tcase_add_test(tests, a_request_is_served_once_and_replaces_the_one_for_the_same_link);
    tcase_add_test(tests, a_request_that_was_changed_or_names_no_link_is_not_served);
    tcase_add_test(tests, the_answer_tells_an_unknown_node_from_a_dead_one);
    tcase_add_test(tests, requests_may_arrive_up_to_63_places_late);
    return suite_run("bridge_requests", tests);
}
