// SPDX-License-Identifier: Apache-2.0
// links: node/base proto consensus/peer gen
// A peer's name leads nowhere, and the peer calls. Node 0 then tries the address that the call came from.
#include "tests/unit/consensus/peer_fixture.h"
#include "tests/unit/suite.h"
#include <dlfcn.h>
#include <netdb.h>

// ---- helpers ----

// "stale" has an address at which nothing listens, and "unknown" has none.
int getaddrinfo(const char *restrict host, const char *restrict service,
                const struct addrinfo *restrict hints, struct addrinfo **restrict out)
{
    int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **);
    *(void **)&real = dlsym(RTLD_NEXT, "getaddrinfo");
    if (strcmp(host, "unknown") == 0) {
        return EAI_NONAME;
    }
    return real(strcmp(host, "stale") == 0 ? "127.0.0.9" : host, service, hints, out);
}

// Node 1 advertises this address, and node 0 has it on record.
static void start_pair(const char *host, int node_of_port, const char *secret)
{
    node_start(0);
    node_start_with(1, secret, 1, false);
    struct peer_hello *self = &nodes[1].self;
    snprintf(self->address, sizeof(self->address), "%s:%u", host, nodes[node_of_port].port);
    peer_net_set_self(nodes[1].net, self);
    ck_assert_int_eq(peer_net_add(nodes[0].net, self->name, self->address, 0, NULL), RC_OK);
    introduce(1, 0);
}

static bool has_1_called(void)
{
    struct net *net = peer_net_net(nodes[1].net);
    return net->is_connected(net, 1, LANE_CONTROL);
}

static void keep_fault(void *ctx, const struct peer_info *p)
{
    *(enum link_fault *)ctx = p->fault;
}

static bool is_1_unresolved(void)
{
    enum link_fault fault = LINK_FAULT_NONE;
    peer_net_each(nodes[0].net, keep_fault, &fault);
    return fault == LINK_FAULT_UNRESOLVED;
}

static bool has_another_fault(void)
{
    return !is_1_unresolved() || refusal_of(0);
}

// ---- tests ----

START_TEST(a_peer_is_reached_where_it_calls_from_and_its_end_is_noticed_there)
{
    start_pair(_i == 0 ? "stale" : "unknown", 1, "secret");
    ck_assert(run_until(is_01_up, PATIENCE_MS));
    node_stop(1);
    ck_assert(run_until(is_1_dead, PATIENCE_MS));
}
END_TEST

START_TEST(a_caller_without_the_secret_is_not_called_back)
{
    start_pair("unknown", 1, "another secret");
    ck_assert(run_until(is_1_unresolved, PATIENCE_MS));
    run_until(never, 1000);
    ck_assert_uint_gt(metrics_of(0).refused, 0);
    ck_assert_uint_eq(metrics_of(0).dials, 0);
}
END_TEST

// As behind a NAT. The failed attempts say nothing about the peer.
START_TEST(another_node_or_none_at_that_address_is_not_taken_for_the_peer)
{
    node_start(2);
    if (_i == 1) {
        node_stop(2);
    }
    start_pair("unknown", 2, "secret");
    ck_assert(run_until(has_1_called, PATIENCE_MS));
    ck_assert(run_until(is_1_unresolved, PATIENCE_MS));
    while (metrics_of(0).dials < 3) {
        ck_assert(!run_until(has_another_fault, 100));
    }
    ck_assert(!is_0_up());
    ck_assert_uint_eq(nodes[0].deaths[2], 0);
}
END_TEST

START_TEST(an_address_that_is_no_name_is_not_replaced)
{
    start_pair("127.0.0.9", 1, "secret");
    ck_assert(run_until(has_1_called, PATIENCE_MS));
    ck_assert(!run_until(is_0_up, 1000));
}
END_TEST

int main(void)
{
    TCase *c = tcase_create("call back");
    tcase_add_checked_fixture(c, setup, teardown);
    tcase_set_timeout(c, 60);
    tcase_add_loop_test(c, a_peer_is_reached_where_it_calls_from_and_its_end_is_noticed_there, 0, 2);
    tcase_add_test(c, a_caller_without_the_secret_is_not_called_back);
    tcase_add_loop_test(c, another_node_or_none_at_that_address_is_not_taken_for_the_peer, 0, 2);
    tcase_add_test(c, an_address_that_is_no_name_is_not_replaced);
    return suite_run("peer call back", c);
}
