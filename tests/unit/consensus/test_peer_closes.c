// SPDX-License-Identifier: Apache-2.0
// links: node/base proto consensus/peer gen
// Only a node that stops closes in good order a link that its peer regards as open. The tests play that peer.
#include "node/base/listen_socket.h"
#include "tests/unit/consensus/peer_fixture.h"
#include "tests/unit/suite.h"
#include <poll.h>

static struct peer_hello own;
static struct handshake greeting;
static struct buf unsent;
static int listener, link_fd, awaited_fd;

static void set_up(void)
{
    setup();
    clock_slow_down(100);  // No handshake times out.
    node_start(0);
    const char *why;
    const struct listen_request request = {.address = "127.0.0.1:0", .backlog = 16};
    ck_assert_int_eq(listen_socket_open(&request, &listener, &why), RC_OK);
    own = nodes[0].self;
    own.node_id = own.store_id[0] = 2;
    snprintf(own.name, sizeof(own.name), "n2@localhost");
    snprintf(own.address, sizeof(own.address), "127.0.0.1:%u", listen_socket_port(listener));
    ck_assert_int_eq(peer_net_add(nodes[0].net, own.name, own.address, own.node_id, own.store_id), RC_OK);
}

static void tear_down(void)
{
    teardown();
    close(listener);
    close(link_fd);
    handshake_deinit(&greeting);
    buf_deinit(&unsent);
}

static bool is_readable(void)
{
    return poll(&(struct pollfd){.fd = awaited_fd, .events = POLLIN}, 1, 0) == 1;
}

static void await_input(int fd)
{
    awaited_fd = fd;
    while (!run_until(is_readable, 10)) {
    }
}

static void send_unsent(void)
{
    ck_assert_int_eq(send(link_fd, unsent.ptr, unsent.len, MSG_NOSIGNAL), (ssize_t)unsent.len);
    unsent.len = 0;
}

static void greet_until(enum handshake_state state)
{
    static uint8_t in[1 << 17];
    for (size_t len = 0, size; greeting.state != state;) {
        send_unsent();
        await_input(link_fd);
        const ssize_t got = recv(link_fd, in + len, sizeof(in) - len, 0);
        ck_assert_int_gt(got, 0);
        len += (size_t)got;
        struct frame f;
        if (frame_decode(span_of(in, len), &f, &size) == RC_OK) {
            const enum rc rc = handshake_step(&greeting, &f, &unsent);
            ck_assert(rc == RC_OK || rc == RC_PENDING);
            len = 0;
        }
    }
}

// The link is then open for an acceptor, whose own proof is still to be sent.
static void accept_proof(void)
{
    await_input(listener);
    ck_assert_int_eq(listen_socket_accept(listener, &link_fd), RC_OK);
    handshake_listen(&greeting, span_str("secret"), &own);
    greet_until(HANDSHAKE_JUDGE);
}

static bool has_open_link(void)
{
    return metrics_of(0).links_open > 0;
}

enum stage { AWAITS_PROOF, HAS_DIALLED, HAS_ACCEPTED, STAGES };

static void bring_node_to(enum stage stage)
{
    if (stage == HAS_ACCEPTED) {
        const struct sockaddr_in node = {.sin_family = AF_INET,
                                         .sin_port = htons(nodes[0].port),
                                         .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
        link_fd = socket(AF_INET, SOCK_STREAM, 0);
        ck_assert_int_eq(connect(link_fd, (const struct sockaddr *)&node, sizeof(node)), 0);
        handshake_dial(&greeting, span_str("secret"), &own, nodes[0].self.name, &unsent);
        greet_until(HANDSHAKE_DONE);
        return;
    }
    accept_proof();
    if (stage == HAS_DIALLED) {
        handshake_accept(&greeting, &unsent);
        send_unsent();
        ck_assert(run_until(has_open_link, PATIENCE_MS));
    }
}

// Returns 0 for an orderly close.
static int error_at_end(void)
{
    uint8_t in[4096];
    ssize_t got;
    do {
        await_input(link_fd);
        got = recv(link_fd, in, sizeof(in), 0);
    } while (got > 0);
    return got == 0 ? 0 : errno;
}

enum { OTHER_STORE, WRONG_PROOF, NO_PROOF, REFUSALS };

START_TEST(a_dialler_that_refuses_its_peer_resets_the_link)
{
    own.store_id[1] = _i == OTHER_STORE;
    accept_proof();
    if (_i == WRONG_PROOF) {
        greeting.secret = span_str("another");
    }
    if (_i == NO_PROOF) {
        frame_encode_head(&unsent, FRAME_BEAT, 0, span_str(""), 0);
    } else {
        handshake_accept(&greeting, &unsent);
    }
    send_unsent();
    ck_assert_int_eq(error_at_end(), ECONNRESET);
    ck_assert_uint_eq(metrics_of(0).refused + metrics_of(0).malformed, 1);
}
END_TEST

START_TEST(a_node_that_removes_its_peer_resets_the_link)
{
    bring_node_to((enum stage)_i);
    peer_net_remove(nodes[0].net, own.name);
    ck_assert_int_eq(error_at_end(), ECONNRESET);
}
END_TEST

START_TEST(a_node_that_replaces_its_peer_resets_the_link)
{
    bring_node_to((enum stage)_i);
    const uint8_t other_store[STORE_ID_BYTES] = {3};
    ck_assert_int_eq(peer_net_add(nodes[0].net, own.name, own.address, 3, other_store), RC_OK);
    ck_assert_int_eq(error_at_end(), ECONNRESET);
}
END_TEST

START_TEST(a_node_that_stops_closes_the_link_in_good_order)
{
    bring_node_to((enum stage)_i);
    node_stop(0);
    ck_assert_int_eq(error_at_end(), 0);
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("closes");
    tcase_add_checked_fixture(t, set_up, tear_down);
    tcase_set_timeout(t, 60);
    tcase_add_loop_test(t, a_dialler_that_refuses_its_peer_resets_the_link, 0, REFUSALS);
    tcase_add_loop_test(t, a_node_that_removes_its_peer_resets_the_link, 0, STAGES);
    tcase_add_loop_test(t, a_node_that_replaces_its_peer_resets_the_link, 0, STAGES);
    tcase_add_loop_test(t, a_node_that_stops_closes_the_link_in_good_order, 0, STAGES);
    return suite_run("peer_closes", t);
}
