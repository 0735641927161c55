// SPDX-License-Identifier: Apache-2.0
// Addresses and dialling (peer_internal.h).
//
// A peer's name is looked up beside the loop (lookup.h); the answer is kept, so that the redial that decides
// between dead and suspect (decision 7) needs no lookup. It is asked for again when dialling has failed for a while.
// One round tries each address once, beginning with the one that worked last; the peer counts as refusing only if that
// one, or all of them, refused.
//
// DNS may keep a moved peer's old address, or its absence, for half a minute. So after each failed round, the address
// from which the peer has an open control link to us is tried once. That link has proved the secret, and whoever answers
// must prove to be the peer, as in any dial. A NAT makes that address useless, so a failure there is no evidence.
#include "consensus/peer/peer_internal.h"
#include "node/base/host_trouble.h"
#include "node/base/mem.h"
#include "node/base/units.h"
#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

struct resolve {
    struct fd_watch poll;
    struct peer_net *net;
    struct peer *peer;  // dial_forget ends the watching before the peer goes.
    int fd;             // Of the lookup.
};

bool address_split(const char *address, char *host, size_t host_max, uint16_t *port_out)
{
    const char *colon = strrchr(address, ':');
    if (!colon || colon[1] < '0' || colon[1] > '9') {
        return false;
    }
    char *end = NULL;
    unsigned long port = strtoul(colon + 1, &end, 10);
    if (*end != 0 || port > UINT16_MAX) {
        return false;
    }
    size_t len = (size_t)(colon - address);
    if (len >= 2 && address[0] == '[' && address[len - 1] == ']') {
        address++;
        len -= 2;
    }
    if (len >= host_max) {
        return false;
    }
    memcpy(host, address, len);
    host[len] = 0;
    *port_out = (uint16_t)port;
    return true;
}

bool address_is_good(const char *address)
{
    char host[PEER_ADDRESS_MAX + 1];
    uint16_t port = 0;
    return strlen(address) <= PEER_ADDRESS_MAX && address_split(address, host, sizeof(host), &port) && host[0] && port;
}

static void round_begin(struct peer *p)
{
    p->addr_tried = 0;
    p->is_round_refused = true;
}

static void addrs_take(struct peer *p, const struct lookup_answer *a)
{
    memcpy(p->addrs, a->addrs, sizeof(p->addrs));
    p->addrs_len = a->count;
    p->addr_next = 0;
    round_begin(p);
}

static void on_resolve_closed(struct fd_watch *handle)
{
    struct resolve *r = container_of(handle, struct resolve, poll);
    struct peer_net *n = r->net;
    free(r);
    net_handle_closed(n);
}

static void on_resolved(struct fd_watch *handle, int status, int events)
{
    (void)status;  // Either way there is an answer to be read, or none will come.
    (void)events;
    struct resolve *r = container_of(handle, struct resolve, poll);
    struct peer *p = r->peer;
    assert(p->resolving == r);
    p->resolving = NULL;
    struct lookup_answer answer;
    fd_watch_close(&r->poll, on_resolve_closed);  // Before its descriptor.
    lookup_end(r->fd, &answer);
    if (answer.count > 0) {
        addrs_take(p, &answer);
    }
    if (p->addrs_len == 0) {
        path_direct_failed(p, LINK_FAULT_UNRESOLVED, net_now(p->net));
    }
    for (int i = 0; i <= PEER_LANES; i++) {
        struct lane *l = i < PEER_LANES ? &p->lanes[i] : &p->probe;
        if (p->addrs_len > 0) {
            l->redial.at_ns = 0;
        } else if (!l->out) {
            lane_retry(l);
        }
    }
    net_wake(p->net);
}

// The one we were told of, or after it has failed, in turn with it, the one that the node last said it has: it may have
// come back at another, and nobody else would tell.
static const char *address_now(const struct peer *p)
{
    const bool is_own = p->is_own_address && p->is_greeted && address_is_good(p->hello.address);
    return is_own ? p->hello.address : p->address;
}

static bool parse_numeric(const char *host, uint16_t port, struct sockaddr_in6 *out)
{
    return uv_ip4_addr(host, port, (struct sockaddr_in *)out) == 0 || uv_ip6_addr(host, port, out) == 0;
}

// Gives the address that the peer calls from, with the port that it advertises. False if there is none, or if the peer is
// recorded by a numeric address, which no cache can have outdated.
static bool caller_address(const struct peer *p, struct sockaddr_in6 *out)
{
    const struct link *in = p->lanes[LANE_CONTROL].in;
    char host[PEER_ADDRESS_MAX + 1];
    uint16_t port = 0;
    struct sockaddr_in6 from = {0};
    if (!link_is_open(in) || in->is_bridged || !address_split(p->address, host, sizeof(host), &port) ||
        parse_numeric(host, port, out) || !address_split(p->hello.address, host, sizeof(host), &port) ||
        getpeername(in->transport.fd, (struct sockaddr *)&from, &(socklen_t){sizeof(from)}) != 0) {
        return false;
    }
    *out = from;
    if (from.sin6_family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(&from.sin6_addr)) {
        struct sockaddr_in v4 = {.sin_family = AF_INET};
        memcpy(&v4.sin_addr, &from.sin6_addr.s6_addr[12], sizeof(v4.sin_addr));
        *out = (struct sockaddr_in6){0};
        memcpy(out, &v4, sizeof(v4));
    }
    out->sin6_port = htons(port);  // Both families have it in the same place.
    return true;
}

static bool calls_from_elsewhere(const struct peer *p)
{
    struct sockaddr_in6 from;
    bool is_elsewhere = caller_address(p, &from);
    for (uint32_t i = 0; is_elsewhere && i < p->addrs_len; i++) {
        is_elsewhere = memcmp(&from, &p->addrs[i], sizeof(from)) != 0;
    }
    return is_elsewhere;
}

static void resolve_start(struct peer *p)
{
    char host[PEER_ADDRESS_MAX + 1];
    uint16_t port = 0;
    bool is_good = address_split(address_now(p), host, sizeof(host), &port);
    assert(is_good);  // Checked when the address was set.
    struct lookup_answer a = {.count = 1};
    if (parse_numeric(host, port, &a.addrs[0])) {
        addrs_take(p, &a);
        return;
    }
    struct peer_net *n = p->net;
    struct resolve *r = mem_zalloc(sizeof(*r));
    r->net = n;
    r->peer = p;
    if (lookup_begin(host, port, &r->fd) != RC_OK) {
        free(r);
        return;
    }
    fd_watch_init(&r->poll, n->loop, r->fd, on_resolved);
    fd_watch_set(&r->poll, UV_READABLE);
    n->handles++;
    p->resolving = r;
}

void dial_forget(struct peer *p)
{
    p->addrs_len = 0;
    p->is_own_address = false;
    if (p->resolving) {
        fd_watch_close(&p->resolving->poll, on_resolve_closed);
        close(p->resolving->fd);
        p->resolving = NULL;
    }
}

void lane_be_patient(struct lane *l)
{
    l->redial.pause_ms = (uint32_t)(retry_longest_ns(RETRY_DIAL) / NS_PER_MS);
}

void lane_reached(struct lane *l)
{
    struct peer *p = l->peer;
    if (l->is_calling_back) {
        addrs_take(p, &(struct lookup_answer){.count = 1, .addrs = {p->dialled_at}});  // Until that fails too.
    }
    l->is_calling_back = false;
    p->reached_at = l->id == LANE_CONTROL ? p->dialled_at : p->reached_at;
    round_begin(p);
}

void lane_retry(struct lane *l)
{
    uint64_t now = net_now(l->peer->net);
    const bool is_direct = l->peer->path.bridge == 0 || l == &l->peer->probe;
    l->is_calling_back = l->id == LANE_CONTROL && is_direct && !l->is_calling_back && calls_from_elsewhere(l->peer);
    if (l->is_calling_back) {
        l->redial.at_ns = now;
        return;
    }
    const struct liveness *live = &l->peer->liveness;
    if (l->id == LANE_CONTROL && live->is_closed && live->verdict != NODE_DEAD &&
        now - live->closed_at < LIVENESS_REFUSED_NS) {
        // A dying process may still accept for a moment before its port refuses.
        l->redial.at_ns = now + DIAL_EAGER_NS;
        return;
    }
    const uint64_t next = retry_pause_ms(&l->redial, RETRY_DIAL) * NS_PER_MS;
    l->redial.at_ns = now + next;
    // One that holds a link to us is there: then it is the address that will not do, and is not tried often.
    const bool is_there = l->id == LANE_CONTROL && l->in;
    if (next >= retry_longest_ns(RETRY_DIAL) || is_there) {
        // It may have moved: look the name up again. Also if somebody answers there, who may be another node by now.
        l->peer->addrs_len = 0;
        if (l->id == LANE_CONTROL) {
            l->peer->is_own_address = !l->peer->is_own_address;
        }
    }
}

static enum link_fault fault_of(int error)
{
    switch (error) {
    case ECONNREFUSED:
        return LINK_FAULT_REFUSED;
    case ETIMEDOUT:
        return LINK_FAULT_TIMED_OUT;
    case ECONNRESET:
    case EPIPE:
        return LINK_FAULT_RESET;
    default:
        return LINK_FAULT_UNREACHABLE;
    }
}

static void dial_failed(struct lane *l, int error, uint64_t begun_at)
{
    struct peer *p = l->peer;
    if (l->is_calling_back) {
        lane_retry(l);
        return;
    }
    if (l->id == LANE_CONTROL) {
        path_direct_failed(p, fault_of(error), begun_at);
    }
    if (p->addrs_len == 0) {
        lane_retry(l);  // The addresses were dropped meanwhile.
        return;
    }
    const bool is_refused = error == ECONNREFUSED;
    bool is_known_good = p->addr_tried == 0 && p->is_greeted;
    p->is_round_refused = p->is_round_refused && is_refused;
    p->addr_next = (p->addr_next + 1) % p->addrs_len;
    p->addr_tried++;
    bool is_round_over = p->addr_tried >= p->addrs_len;
    const bool is_same_address = memcmp(&p->dialled_at, &p->reached_at, sizeof(p->reached_at)) == 0;
    if (is_refused && l->id == LANE_CONTROL &&
        (is_same_address || is_known_good || (is_round_over && p->is_round_refused)) && path_takes_refusal(p, false)) {
        struct liveness_out out;
        liveness_refused(&p->liveness, net_now(p->net), begun_at, is_same_address, &out);
        peer_verdicts(p, &out);
        if (p->is_removed) {
            return;
        }
    }
    if (is_round_over) {
        round_begin(p);
        lane_retry(l);
    } else {
        l->redial.at_ns = net_now(p->net);
    }
}

void lane_dial_failed(struct lane *l, int error)
{
    if (l->out->is_bridged) {
        lane_bridge_failed(l, false);  // It is the bridge that has not answered.
        return;
    }
    uint64_t begun_at = l->out->begun_at;
    link_close(l->out);
    assert(l->out == NULL);
    net_wake(l->peer->net);  // For the next one: nothing else may be due.
    dial_failed(l, error, begun_at);
}

// A kernel without these options still works.
void dial_keep_alive(int fd, int idle_s)
{
    const int on = 1;
    (void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof(on));
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle_s, sizeof(idle_s));
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &idle_s, sizeof(idle_s));
}

void dial_reset_at_close(int fd)
{
    const struct linger at_once = {.l_onoff = 1, .l_linger = 0};
    (void)setsockopt(fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof(at_once));  // This cannot fail on a TCP socket.
}

int dial_socket(const struct sockaddr_in6 *address, int *fd_out)
{
    const struct sockaddr *to = (const struct sockaddr *)address;
    const int fd = socket(to->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0 && errno == EAFNOSUPPORT) {
        return ENETUNREACH;  // This host has no IPv6, but the peer may have another address.
    }
    if (fd < 0) {
        host_trouble_report(HOST_CALL_ACCESS, errno, "create", "a socket for another node");
        return EMFILE;
    }
    int one = 1;
    unsigned int timeout_ms = LINK_STALL_NS / 1000000;
    // Both only sharpen timing; a kernel without them still works.
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one));
    (void)setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout_ms, sizeof(timeout_ms));
    dial_keep_alive(fd, LINK_DIALLER_IDLE_S);
    socklen_t len = to->sa_family == AF_INET ? sizeof(struct sockaddr_in) : sizeof(struct sockaddr_in6);
    if (connect(fd, to, len) != 0 && errno != EINPROGRESS) {
        const int error = errno;
        close(fd);
        return error;
    }
    *fd_out = fd;
    return 0;
}

int dial_result(int fd)
{
    int error = 0;
    socklen_t len = sizeof(error);
    return getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &len) == 0 ? error : errno;
}

size_t dial_packet_bytes(int fd)
{
    enum { ETHERNET_BYTES = 1500 };
    int bytes = 0;
    socklen_t len = sizeof(bytes);
    if (getsockopt(fd, IPPROTO_TCP, TCP_MAXSEG, &bytes, &len) != 0) {
        return ETHERNET_BYTES;
    }
    return bytes < PEER_PADDING_MAX ? (size_t)bytes : PEER_PADDING_MAX;
}

static void watch_dial(struct lane *l, int fd, uint64_t begun_at)
{
    struct peer *p = l->peer;
    struct link *k = link_create(p->net, fd, true);
    k->peer = p;
    k->lane = l->id;
    k->worker = l->worker;
    k->is_probe = l == &p->probe;
    k->is_bridged = !k->is_probe && p->path.bridge != 0;
    k->begun_at = begun_at;
    k->deadline = begun_at + LINK_DIAL_NS;
    l->out = k;
    list_add_tail(&p->net->dialling, &k->item);
    link_begin(k, UV_WRITABLE);
}

static void dial_address(struct lane *l, const struct sockaddr_in6 *address)
{
    struct peer *p = l->peer;
    if (l->id == LANE_CONTROL) {
        p->dialled_at = *address;
    }
    p->net->metrics.dials++;
    uint64_t begun_at = net_now(p->net);
    int fd = -1;
    const int error = dial_socket(address, &fd);
    if (error == 0) {
        watch_dial(l, fd, begun_at);
    } else if (error == EMFILE) {
        lane_retry(l);  // Out of descriptors: says nothing of the peer.
    } else {
        dial_failed(l, error, begun_at);
    }
}

static void dial_directly(struct lane *l)
{
    struct peer *p = l->peer;
    struct peer_net *n = p->net;
    struct sockaddr_in6 caller;
    l->is_calling_back = l->is_calling_back && caller_address(p, &caller);
    if (l->is_calling_back) {
        dial_address(l, &caller);
        return;
    }
    if (p->resolving) {
        l->redial.at_ns = UINT64_MAX;  // The answer sets it.
        return;
    }
    if (p->addrs_len == 0) {
        resolve_start(p);
        if (p->resolving || p->addrs_len == 0) {
            l->redial.at_ns = p->resolving ? UINT64_MAX : net_now(n) + retry_longest_ns(RETRY_DIAL);
            return;
        }
    }
    dial_address(l, &p->addrs[p->addr_next]);
}

// The other lanes go where the control link is open. The recorded address, or what its name stands for, may have
// changed since, and only a failure of the control link makes us look for the right one.
static void dial_beside_control(struct lane *l)
{
    struct peer *p = l->peer;
    int fd = -1;
    p->net->metrics.dials++;
    if (dial_socket(&p->reached_at, &fd) == 0) {
        watch_dial(l, fd, net_now(p->net));
    } else {
        lane_retry(l);
    }
}

// ---- Through a bridge ----

static void dial_bridge(struct lane *l)
{
    struct peer *p = l->peer;
    const struct peer *bridge = path_bridge(p);
    int fd = -1;
    l->is_calling_back = false;
    p->net->metrics.dials++;
    if (bridge && dial_socket(&bridge->reached_at, &fd) == 0) {
        watch_dial(l, fd, net_now(p->net));
        return;
    }
    p->path.has_bridge_failed |= l->id == LANE_CONTROL;
    lane_retry(l);
}

bool lane_ask_bridge(struct lane *l)
{
    struct peer *p = l->peer;
    const struct peer *bridge = path_bridge(p);
    struct link *control = bridge ? bridge->lanes[LANE_CONTROL].out : NULL;
    if (!link_is_open(control)) {
        return false;
    }
    struct bridge_request request = {
        .from_node = p->net->self.node_id, .to_node = p->node_id, .slot = (uint32_t)(l - p->lanes)};
    bridge_request_sign(&request, &control->bridge_key);
    struct buf frame = {0};
    bridge_request_encode(&frame, &request);
    const bool is_written = link_write_whole(&l->out->transport, &frame);
    buf_deinit(&frame);
    return is_written;
}

void lane_bridge_failed(struct lane *l, bool is_refused)
{
    struct peer *p = l->peer;
    const uint64_t begun_at = l->out->begun_at;
    link_lost(l->out);
    if (is_refused && l->id == LANE_CONTROL && path_takes_refusal(p, true)) {
        struct liveness_out out;
        liveness_refused(&p->liveness, net_now(p->net), begun_at, true, &out);
        peer_verdicts(p, &out);
    }
}

void lane_dial(struct lane *l)
{
    assert(l->out == NULL);
    if (l->peer->path.bridge != 0 && l != &l->peer->probe) {
        dial_bridge(l);
    } else if (l->id != LANE_CONTROL && link_is_open(l->peer->lanes[LANE_CONTROL].out)) {
        dial_beside_control(l);
    } else {
        dial_directly(l);
    }
}
